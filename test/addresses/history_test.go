package addresses

import (
	"encoding/binary"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/types/known/timestamppb"

	tarnv1 "tarn/proto/tarn/v1"
)

// A client reads yesterday's file at the share's address, and keeps it open while the share moves. The
// file's ACL holds on the new host. Then the share goes back, beside a clone.
func history(s *site) {
	s.share("past", "--address 10.%.6.2 -e tarn:keep=1h:all -e revert_to_snapshot_support=true")
	first := s.replica("past", "agent1")
	file := first.GetObserved().GetMountpoint() + "/file"
	s.sh("", "zfs set acltype=posix "+first.GetPool()+"/tarn/"+first.GetId()+"; echo good >"+file+"; chown 0:2000 "+file)
	s.must(unix.Setxattr(file, "system.posix_acl_access", onlyUser(1000), 0))
	s.tarn("replica resync past/az2 --wait")
	found, err := s.api.Shares.GetShareHistory(s.t.Context(), &tarnv1.GetShareHistoryRequest{Id: first.GetShareId(), At: timestamppb.Now()})
	s.must(err)
	good := found.GetStates()[0]

	client := s.mount("", "vers=4.2", "10.%.6.2:/past")
	yesterday := client + "/.zfs/snapshot/" + good.GetName() + "/file"
	s.sh("", "echo bad >"+client+"/file; grep good "+yesterday)
	open, err := os.Open(yesterday)
	s.must(err)
	s.promote("past", "agent2")
	_ = open.Close() // the file handle of a snapshot may not outlive the move
	s.must(os.Chmod(s.dir, 0o755))
	s.must(readAs(1000, 1000, client+"/file"))
	if readAs(1001, 2000, client+"/file") == nil {
		s.t.Error("after the promotion the file's group reads it, against its ACL")
	}
	s.eventually(func() error { return s.try("", "grep good "+yesterday) })

	at := good.GetTakenAt().AsTime().Format(time.RFC3339)
	s.tarn("share create clone --from past --wait --at " + at)
	s.tarn("share revert past --wait --to " + at)
	for _, share := range []string{"past", "clone"} {
		s.sh("", "grep good "+s.replica(share, "agent2").GetObserved().GetMountpoint()+"/file")
	}
	s.sh("", "umount -f -l "+client)
}

func readAs(uid, gid uint32, file string) error {
	cat := exec.Command("cat", file)
	cat.Dir, cat.SysProcAttr = "/", &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: gid}}
	if out, err := cat.CombinedOutput(); err != nil {
		return fmt.Errorf("user %d of group %d: %w: %s", uid, gid, err, out)
	}
	return nil
}

// onlyUser is a POSIX ACL in the kernel's encoding. The owner and one user may read and write.
func onlyUser(uid uint32) []byte {
	const owner, user, group, mask, others, readWrite, nobody = 0x01, 0x02, 0x04, 0x10, 0x20, 6 << 16, ^uint32(0)
	acl, _ := binary.Append(nil, binary.LittleEndian, []uint32{
		2, owner | readWrite, nobody, user | readWrite, uid, group, nobody, mask | readWrite, nobody, others, nobody,
	})
	return acl
}
