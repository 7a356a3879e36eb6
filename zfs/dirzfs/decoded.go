package dirzfs

import (
	"encoding/json"
	"sync"
)

// maxDecoded is how many records of one kind are remembered, at about 1 KiB each.
const maxDecoded = 1 << 13

// decoded remembers what the texts of records mean: each listing of a pool reads all of them
// several times. It goes by the text, so nothing in it can be outdated. Safe for concurrent use.
type decoded[T any] struct {
	mu     sync.Mutex
	values map[string]T
}

// decode returns the record of a text. Its maps are shared: clone them before a change.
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
