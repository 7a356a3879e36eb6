package deploy

// destroyedMember gets a member back into its tree. One of its two copies is outdated.
func destroyedMember(_ *site, s1, s2 *server) {
	s1.sh(`truncate -s 4G /var/usb; zpool create usb /var/usb; tarn setup --pool usb; zfs create -p tank/t/ann; echo old >/tank/t/ann/f
		tarn replicate -r tank/t --to s2; tarn replicate -r tank/t --to s1#usb; tarn promote t --to s2
		tarn replica set t/s1#usb --hours $(date -d '2 hours' +%H:00)-$(date -d '3 hours' +%H:00)`)
	s2.sh("echo new >/tank/t/ann/f; sync; tarn replica resync t/s1#tank --wait; zfs set tarn:exclude=on tank/t/ann")
	s2.until("! tarn share show t/ann && zfs destroy -r tank/t/ann")
	s2.until("test $(tarn recover --from s1 | grep -c divergent/) = 2")
	s2.sh("tarn recover tank/t/ann --from s1 --dry-run")
	s1.sh("tarn file restore /tank/t/ann/f --to /var/tmp; grep new /var/tmp/f")
	s2.sh("tarn recover t/ann --from s1 --into tank/ann; grep new /tank/ann/f")
	s2.sh("tarn share unmanage ann --wait")
	s2.until("zfs unmount tank/ann; zfs rename tank/ann tank/t/ann") // zfs-fuse is busy for a moment after an unmount
	s2.until("zfs mount tank/t/ann; grep new /tank/t/ann/f")
	s2.until("tarn group show t | grep 't/ann .* yes .*in_sync'")
}
