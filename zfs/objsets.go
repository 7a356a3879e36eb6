package zfs

import (
	"context"
	"fmt"
	"maps"
	"strconv"
	"sync"
	"time"
)

// objsetAge is how long a listing may say which objset a name stands for.
const objsetAge = 30 * time.Second

// objsets has the objsetid of the filesystems that their last listing showed as mounted. An unmount then needs no
// command to learn which filesystem has to be closed.
type objsets struct {
	mu     sync.Mutex
	byName map[string]listedObjset
	swept  time.Time
}

type listedObjset struct {
	id uint64
	at time.Time
}

func (l listedObjset) isRecent() bool { return time.Since(l.at) < objsetAge }

func (o *objsets) note(list []Dataset) {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	if o.byName == nil {
		o.byName = map[string]listedObjset{}
	}
	if now.Sub(o.swept) > objsetAge {
		maps.DeleteFunc(o.byName, func(_ string, l listedObjset) bool { return !l.isRecent() })
		o.swept = now
	}
	for _, d := range list {
		if d.Mounted && d.objset != 0 {
			o.byName[d.Name] = listedObjset{d.objset, now}
		} else {
			delete(o.byName, d.Name)
		}
	}
}

// take returns a noted objsetid once, since an unmounted filesystem may be renamed or replaced.
func (o *objsets) take(name string) (id uint64, known bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	listed := o.byName[name]
	delete(o.byName, name)
	return listed.id, listed.isRecent()
}

// objsetStat returns the file that exists while the kernel has a filesystem open. OpenZFS 0.7 has none.
func (h *Host) objsetStat(ctx context.Context, name string) (string, error) {
	id, known := h.objsets.take(name)
	if !known {
		got, err := h.Get(ctx, name, propObjset)
		if id, _ = strconv.ParseUint(got[propObjset].Value, 10, 64); id == 0 {
			return "", err
		}
	}
	return fmt.Sprintf("%s%s/objset-0x%x", kstatDir, poolOf(name), id), nil
}
