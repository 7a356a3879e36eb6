package barrier

import (
	"errors"
	"os"
	"path"
	"strconv"
	"testing"
)

// openDir returns a directory that everybody reaches.
func openDir(t *testing.T, below ...string) string {
	t.Helper()
	dir := t.TempDir()
	err := os.Chmod(path.Dir(dir), 0o755)
	for _, name := range below {
		err = errors.Join(err, os.MkdirAll(path.Join(dir, name), 0o755))
	}
	if b := Above(dir + "/share"); err != nil || b.Dir != "" {
		t.Fatalf("%s is not open: %v, %v", dir, b, err)
	}
	return dir
}

func TestFirstClosedDirectoryIsTheBarrier(t *testing.T) {
	dir := openDir(t, "ann/work/docs")
	for mode, want := range map[os.FileMode]Barrier{
		0o755: {}, 0o711: {}, 0o700: {Dir: dir + "/ann"}, 0o744: {Dir: dir + "/ann"},
		0o750: {Dir: dir + "/ann", Group: strconv.Itoa(os.Getegid())},
	} {
		err := errors.Join(os.Chmod(dir+"/ann", mode), os.Chmod(dir+"/ann/work/docs", 0o700))
		if got := Above(dir + "/ann/work/docs"); err != nil || got != want || Parse(got.String()) != want {
			t.Errorf("%o: %+v, want %+v: %v", mode, got, want, err)
		}
	}
}

func TestGroupDoesNotPassAStricterDirectoryBehindTheFirst(t *testing.T) {
	dir := openDir(t, "home/ann/docs")
	err := errors.Join(os.Chmod(dir+"/home", 0o750), os.Chmod(dir+"/home/ann", 0o700))
	if got := Above(dir + "/home/ann/docs"); err != nil || got != (Barrier{Dir: dir + "/home"}) {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestCopyKeepsOutAllThatItsSourceDoes(t *testing.T) {
	for _, c := range []struct {
		own, source string
		want        bool
	}{
		{"", "", true}, {"/a", "", true}, {"/b", "/a", true}, {"/a", "20/a", true}, {"20/b", "20/a", true},
		{"", "/a", false}, {"", "20/a", false}, {"20/a", "/a", false}, {"30/a", "20/a", false}, {"", "damaged", false},
	} {
		if Parse(c.own).Matches(Parse(c.source)) != c.want {
			t.Errorf("%+v", c)
		}
	}
}

func TestOnlyADirectoryWithoutOtherUseIsClosed(t *testing.T) {
	dir := openDir(t, "alone/docs", "shared/docs", "shared/mail", "target/docs")
	if err := os.Symlink("target", dir+"/link"); err != nil {
		t.Fatal(err)
	}
	for name, closes := range map[string]bool{"alone": true, "shared": false, "link": false} {
		docs := path.Join(dir, name, "docs")
		if err := Raise(docs, os.Getegid(), 0o750); err != nil || (Above(docs).Dir != "") != closes {
			t.Errorf("%s: %v, %v", name, Above(docs), err)
		}
	}
}

func TestOnlyANewBaseIsClosed(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("skipped: changing a group needs root")
	}
	dir := openDir(t, "old")
	for name, isOpen := range map[string]bool{"/old": true, "/pool/new": false} {
		err := MakeBase(dir + name)
		info, unseen := os.Stat(dir + name)
		if err != nil || unseen != nil || IsOpenBase(dir+name) != isOpen || !PassesNFS(info) {
			t.Errorf("%s: %v, %v, %v", name, info, err, unseen)
		}
	}
}
