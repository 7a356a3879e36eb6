package servers

// withWitness has leases, and so a server that stops serving when it is alone. The client is the witness, too.
func (s *site) withWitness() {
	const page = twoServers
	s.step("witness", func() {
		s.sh(client, install)
		s.joinWitness()
	})
	s.step("lease", func() {
		w := s.writeAll()
		s.together(s2.runs("systemctl stop tarn-controlplane tarn-agent"), client.runs("systemctl stop tarn-controlplane"))
		s.until(s1, "! grep tank/[hs] /proc/mounts")
		w.goOn("plain-3")
		s.sh(s2, writePlain)
		w.wait("share*", "member*")
		s.together(s2.runs("systemctl start tarn-controlplane tarn-agent"), client.runs("systemctl start tarn-controlplane"))
		w.endWithLocksOf(s1, movingShare, movingMember)
	})
	s.step("dead agent", func() {
		w := s.writeAll()
		s.sh(s1, "kill -STOP $(systemctl show --value -p MainPID tarn-agent)")
		s.until(s1, "! grep tank/[hs] /proc/mounts")
		s.sh(s1, "systemctl kill -s KILL --kill-whom=main tarn-agent")
		w.end(s1)
	})
	s.step("failover", func() {
		s.types(s1, page, "tarn share set home --auto-failover 5m")
		s.sh(s1, "echo before >/tank/home/before")
		s.until(s1, "tarn replica resync home/s2 --wait")
		s.do("off", string(s1))
		s.until(s2, "touch /tank/home/after")
		s.says(s.until(client, "mkdir -p /mnt/new; mountpoint -q /mnt/new || mount -t nfs -o nosharecache 192.0.2.200:/home /mnt/new; cat /mnt/new/before"), "before")
	})
}

// joinWitness makes the client the witness, and waits until s1 has leases.
func (s *site) joinWitness() {
	const page = twoServers
	s.types(s1, page, "tarn setup --invite")
	s.types(client, page, "tarn setup --join TOKEN --witness")
	s.until(s1, `tarn check && ! grep -r '"Standing":true' /var/lib/tarn-agent/rights`)
}
