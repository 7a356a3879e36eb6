package install

import (
	"cmp"
	"context"
)

// endpointsDropIn grants the additional rights that are needed to run NFS servers in network
// namespaces.
const endpointsDropIn = `# Service addresses and share servers, written by tarn setup --interface.
[Service]
CapabilityBoundingSet=CAP_NET_ADMIN CAP_NET_RAW CAP_NET_BIND_SERVICE CAP_SYS_CHROOT
RestrictAddressFamilies=AF_PACKET
RestrictNamespaces=net uts
ProtectHostname=no
SystemCallFilter=sethostname
IPAddressAllow=any
`

// AllowEndpoints gives the helper and the dead-man the rights that an [[interface]] needs. The caller
// has to restart the agent afterwards.
func AllowEndpoints(ctx context.Context) error {
	return cmp.Or(
		Write("/etc/systemd/system/tarn-helper.service.d/endpoints.conf", endpointsDropIn, 0o644),
		Write("/etc/systemd/system/tarn-deadman.service.d/endpoints.conf", endpointsDropIn, 0o644),
		Systemctl(ctx, "daemon-reload"),
		Systemctl(ctx, "try-restart", "tarn-deadman.service"))
}
