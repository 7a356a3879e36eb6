package nfs

import "context"

// Stream writes a large file as a copying program does: in parts, of which only the last one is synced.
// It is for measurements, and does not repeat the parts that a restarting server loses.
func (h *Hard) Stream(ctx context.Context, name string, data []byte) error {
	const part, unstable = 512 << 10, 0
	offset := 0
	for ; len(data)-offset > part; offset += part {
		err := h.retry(ctx, name, true, func(state []byte) error {
			reply, err := h.on(ctx, h.handles[name], op(opWrite).raw(state).u64(uint64(offset)).u32(unstable).bytes(data[offset:offset+part]))
			if err == nil && reply.u32() != part {
				return errShort
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return h.Write(ctx, name, offset, data[offset:])
}
