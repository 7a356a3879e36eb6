package export

import (
	"fmt"
	"net/netip"
)

// standardPort is the NFS port that clients use unless a mount option names another.
const standardPort = 2049

// embeddedMount returns the mount options for an NFSv3 server without locks and without a port mapper.
func embeddedMount(port string) string {
	return fmt.Sprintf("vers=3,tcp,mountproto=tcp,nolock,port=%s,mountport=%s", port, port)
}

// ganeshaMount returns the mount options for Ganesha. The zero address stands for an externally managed server.
//
// NFS-Ganesha before 6.2 answers READ_PLUS of NFSv4.2 without data, and Linux 6.6 and later then read
// zeros (github.com/nfs-ganesha/nfs-ganesha/issues/1188).
func ganeshaMount(listen netip.AddrPort) string {
	if !listen.IsValid() || listen.Port() == standardPort {
		return "vers=4.1"
	}
	return fmt.Sprintf("vers=4.1,port=%d", listen.Port())
}
