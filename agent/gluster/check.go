package gluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"

	"tarn/agent/netns"
)

const install = "run `apt install glusterfs-server nfs-ganesha-gluster dbus-daemon`"

const getGanesha = "Debian 12 and Ubuntu 24.04 have version 4; on Debian 13, add trixie-backports to apt's sources, " +
	"and run `apt install -t trixie-backports nfs-ganesha nfs-ganesha-gluster`"

// Check returns an error, with its remedy, unless the engine can run on this host. It runs a program
// only if the program's file has changed, so it may be called often.
func Check(ctx context.Context) error {
	for _, program := range []string{"glusterfsd", "glusterfs", "ganesha.nfsd", "dbus-daemon"} {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("needs the program %s: %s", program, install)
		}
	}
	if _, err := exec.LookPath("unshare"); err != nil {
		return errors.New("needs the program unshare: install util-linux")
	}
	debian, _ := filepath.Glob("/usr/lib/*-linux-*/ganesha/libfsalgluster.so") // the patterns are valid
	others, _ := filepath.Glob("/usr/lib*/ganesha/libfsalgluster.so")
	if len(debian)+len(others) == 0 {
		return errors.New("needs NFS-Ganesha's library libfsalgluster.so: " + install)
	}
	if err := checkVersion(ctx, "GlusterFS 10 or 11", []int{10, 11}, install, "glusterfsd", "--version"); err != nil {
		return err
	}
	// From 5.9 to 6.5, handle_release of the GLUSTER library uses a handle that it has just cleared. So the
	// server crashes when a file is deleted, or looked up twice. The other versions are not tested.
	if err := checkVersion(ctx, "NFS-Ganesha 4, 9 or 15 (5 and 6 crash on GlusterFS)", []int{4, 9, 15}, getGanesha, "ganesha.nfsd", "-v"); err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return errors.New("needs root's rights: run `tarn setup --writable`")
	}
	if _, err := os.Stat("/dev/fuse"); err != nil {
		return errors.New("needs /dev/fuse: run `modprobe fuse`")
	}
	listener, err := listenForHead(netns.Host)
	if err != nil {
		return err
	}
	return listener.Close()
}

// versions holds the output of each programFile for its version flag.
var versions sync.Map

type programFile struct {
	path    string
	changed time.Time
}

var versionPattern = regexp.MustCompile(`(?:glusterfs |Release = V?)((\d+)[.\w-]*)`)

// checkVersion returns an error unless the major version of a program is one of majors.
func checkVersion(ctx context.Context, wanted string, majors []int, remedy, program, flag string) error {
	path, _ := exec.LookPath(program) // Stat fails, too
	info, err := os.Stat(path)
	if err != nil {
		return fmt.Errorf("needs the program %s: %s", program, install)
	}
	file := programFile{path, info.ModTime()}
	known, _ := versions.Load(file)
	said, ok := known.([]byte)
	if !ok {
		if said, err = exec.CommandContext(ctx, path, flag).CombinedOutput(); err != nil {
			return fmt.Errorf("`%s %s` fails (%w): %s", program, flag, err, install)
		}
		versions.Store(file, said)
	}
	found := versionPattern.FindSubmatch(said)
	if found == nil {
		return fmt.Errorf("`%s %s` prints no version: %s", program, flag, install)
	}
	if major, _ := strconv.Atoi(string(found[2])); !slices.Contains(majors, major) {
		return fmt.Errorf("needs %s, not %s: %s", wanted, found[1], remedy)
	}
	return nil
}
