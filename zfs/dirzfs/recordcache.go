package dirzfs

import (
	"encoding/json"
	"sync"
)

// maxDecoded limits the number of cached records of one kind, at about 1 KiB each.
const maxDecoded = 1 << 13

// decoded caches decoded JSON records, because each listing of a pool reads all records several times.
// The key is the JSON text, so an entry cannot become stale. It is safe for concurrent use.
type decoded[T any] struct {
	mu     sync.Mutex
	values map[string]T
}

// decode returns the record for a JSON text. Its maps are shared with other callers: clone them before
// modifying them.
func (d *decoded[T]) decode(text []byte) (T, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if v, ok := d.values[string(text)]; ok {
		return v, nil
	}
	var v T
	if err := json.Unmarshal(text, &v); err != nil {
		return v, err
	}
	if d.values == nil || len(d.values) >= maxDecoded {
		d.values = map[string]T{}
	}
	d.values[string(text)] = v
	return v, nil
}
