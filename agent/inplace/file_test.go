package inplace

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// The two files are in the format of the release d900d7c.
func TestReleasedRecordsBecomeOne(t *testing.T) {
	dir := t.TempDir()
	if err := errors.Join(
		os.WriteFile(filepath.Join(dir, recordFile), []byte(`{"r1":{"replica":"r1","dataset":"tank/web","path":"/srv/web","guid":7}}`), 0o600),
		os.WriteFile(filepath.Join(dir, formerFile), []byte(`{"tank/home":{"Mountpoint":"/home","Taken":true,"Assignments":["mountpoint=/home","setuid=inherit"]},`+
			`"tank/mail":{"Mountpoint":"/srv/mail","Taken":false,"Assignments":["mountpoint=/srv/mail"]}}`), 0o600),
	); err != nil {
		t.Fatal(err)
	}
	check := func(pool string) {
		t.Helper()
		s, err := Open(Config{Dir: dir})
		if err == nil {
			err = s.Release(t.Context(), pool+"/home") // the agent cannot pass it off as a replica
		}
		if err != nil {
			t.Fatal(err)
		}
		home, _ := s.Renamed(pool + "/home")
		mail, _ := s.Renamed(pool + "/mail")
		if !slices.Equal(home.Original, []string{"mountpoint=/home", "setuid=inherit"}) || mail.Renaming != Noted || !s.WasMountedAt("/home") || s.WasMountedAt("/srv/mail") {
			t.Errorf("the renamed datasets are %v", s.renamed())
		}
		if web, _ := s.Of(pool + "/web"); web.GUID != 7 || !slices.Equal(s.Paths(), []string{"/srv/web"}) || len(s.records()) != 1 {
			t.Errorf("the places are %v", s.records())
		}
	}
	check("tank")
	if err := RenamePool(dir, "tank", "new"); err != nil {
		t.Fatal(err)
	}
	check("new")
	if files, _ := os.ReadDir(dir); len(files) != 1 {
		t.Errorf("the directory has %v", files)
	}
}
