package zfs

import (
	"context"
	"strconv"
	"strings"
)

// Reclaimable returns the bytes that destroying exactly these snapshots of one filesystem would free,
// using a dry run. It returns ErrUnsupported if the version has no dry run or the names do not fit in
// one command. Held or cloned snapshots cause the same errors as in a destroy.
func (h *Host) Reclaimable(ctx context.Context, dataset string, names ...string) (_ int64, err error) {
	defer h.cfg.Meter.Time(&ctx, "reclaimable", &err)()
	for _, n := range names {
		if _, _, err := h.allowSnapshot(ctx, "destroy", dataset+"@"+n); err != nil {
			return 0, err
		}
	}
	if len(names) == 0 {
		return 0, h.allow(ctx, "destroy", dataset)
	}
	if !h.build.commaDestroy || len(chunks(names, argumentLimit)) > 1 {
		return 0, &Error{Op: "destroy", Object: dataset, Class: ErrUnsupported, Text: "no dry run of this"}
	}
	out, err := h.run(ctx, "destroy", dataset+"@"+names[0], "destroy", "-nvp", dataset+"@"+strings.Join(names, ","))
	if err != nil {
		return 0, err
	}
	return parseReclaim(dataset, string(out))
}

// parseReclaim extracts the total from the output of zfs destroy -nvp: one line per snapshot, then
// "reclaim", a tab and a number.
func parseReclaim(dataset, text string) (int64, error) {
	for line := range strings.Lines(text) {
		if digits, ok := strings.CutPrefix(strings.TrimSpace(line), "reclaim\t"); ok {
			if n, err := strconv.ParseInt(digits, 10, 64); err == nil && n >= 0 {
				return n, nil
			}
		}
	}
	return 0, &Error{Op: "destroy", Object: dataset, Class: ErrUnsupported, Text: "the dry run tells no sum"}
}
