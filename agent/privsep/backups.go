package privsep

import (
	"context"
	"fmt"
	"strings"

	"tarn/agent/inplace"
	"tarn/agent/naming"
	"tarn/zfs"
)

// noDevice is the assignment that each volume of the agent needs. With a device, this host would look for partitions
// and LVM in data that another host has sent.
const noDevice = zfs.PropVolMode + "=none"

// markOfSource accepts the assignment of one of tarn's marks. Only root decides which datasets are excluded.
func markOfSource(assignment string) error {
	name, value, _ := strings.Cut(assignment, "=")
	if !strings.HasPrefix(name, naming.MarkPrefix) || name == naming.Exclude || name == zfs.PropSpared {
		return fmt.Errorf("property %.80q of a backup's source", name)
	}
	return zfs.ValidateUserProperty(name, value)
}

// mayMount accepts the datasets that the agent may mount.
func (p Policy) mayMount(dataset string) error {
	if r, _ := p.Places.Of(dataset); r.Kind == inplace.Inert {
		return fmt.Errorf("dataset %s is the copy of a backup", dataset)
	}
	return p.orAdopted(p.is(kindReplica))(dataset)
}

// isVolume reports whether a dataset, or that of a snapshot, is a volume. zfs-fuse has none.
func (s *Server) isVolume(ctx context.Context, name string) (bool, error) {
	if !zfs.KernelModule() {
		return false, nil
	}
	dataset, _, _ := strings.Cut(name, "@")
	kind, err := s.zfs(ctx, "get", "-H", "-o", "value", "type", dataset)
	return string(kind) == "volume\n", err
}

// checkCloneOrigin refuses the clone of a volume, which has a device until ZFS has set its properties. args has passed
// Policy.Check.
func (s *Server) checkCloneOrigin(ctx context.Context, args []string) error {
	volume, err := s.isVolume(ctx, args[len(args)-2])
	if err == nil && volume {
		return fmt.Errorf("%w: a clone of a volume", ErrRefused)
	}
	return err
}

// checkPlainSend refuses a stream that is not raw from an encrypted source. It would show the agent the files whenever
// the key is loaded.
func (s *Server) checkPlainSend(ctx context.Context, snapshot string) error {
	dataset, _, _ := strings.Cut(snapshot, "@")
	if !s.config.Policy.Places.IsSource(dataset) || !zfs.KernelModule() {
		return nil
	}
	cipher, err := s.zfs(ctx, "get", "-H", "-o", "value", zfs.PropEncryption, dataset)
	if err == nil && string(cipher) != "off\n" {
		return fmt.Errorf("%w: dataset %s is encrypted, and a backup sends it only raw (-w)", ErrRefused, dataset)
	}
	return err
}
