package stream

import (
	"context"
	"fmt"

	"tarn/zfs"
)

// parseFlags parses stream flags from a message. It returns nil for an empty string.
func parseFlags(s string) (*zfs.StreamFlags, error) {
	if s == "" {
		return nil, nil
	}
	f, err := zfs.ParseStreamFlags(s)
	if err != nil {
		return nil, err
	}
	return &f, nil
}

// flags chooses the flags of the next stream. The flags of the receiver's earlier streams take
// precedence. If the receiver has none on record, the source uses the flags with which it received its
// own data, so that a former owner gets its blocks back in the form in which it sent them. If neither
// side has any, the flags are negotiated.
func (s *Server) flags(ctx context.Context, g Grant, req pullBody) (zfs.StreamFlags, error) {
	if g.Raw {
		return zfs.StreamFlags{Raw: true}, nil
	}
	if req.Token != "" && req.Flags == "" {
		// A resumed stream takes its flags from the token, which mentions large blocks only if the
		// data contain some.
		info, err := s.cfg.Engine.DecodeToken(ctx, req.Token)
		return info.Flags, err
	}
	var can zfs.StreamFlags
	if s.cfg.Can != nil {
		can = s.cfg.Can()
	}
	able, err := parseFlags(req.Can)
	if err != nil {
		return zfs.StreamFlags{}, err
	}
	if able == nil {
		able = &zfs.StreamFlags{}
	}
	for _, known := range []string{req.Flags, g.Flags} {
		kept, err := parseFlags(known)
		switch {
		case err != nil:
			return zfs.StreamFlags{}, err
		case kept == nil:
			continue
		}
		// These two flags may change between streams, for example when a pool without their features
		// was added.
		kept.Compressed = kept.Compressed && can.Compressed && able.Compressed
		kept.Embedded = kept.Embedded && can.Embedded && able.Embedded
		if !kept.Within(can) || !kept.Within(*able) {
			return zfs.StreamFlags{}, &zfs.Error{
				Op: "send", Object: g.Dataset, Class: zfs.ErrStreamFlags,
				Text: fmt.Sprintf("streams of this replica are %s, this host sends %s, the receiver takes %s", kept, can, able),
				Next: "bring both hosts to a version of ZFS that can",
			}
		}
		return *kept, nil
	}
	return zfs.NegotiateFlags(can, *able, false)
}
