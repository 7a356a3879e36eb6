package mounts

import (
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"testing"
)

func TestEnabledMountUnitsCountAsLines(t *testing.T) {
	etc := t.TempDir()
	dir := etc + "/systemd/system/"
	var err error
	for name, text := range map[string]string{
		`a\x2db.mount`:          "[Mount]\nWhat = /old\n#What=/comment\nWhere=/a-b\nOptions=bind\n",
		`a\x2db.mount.d/x.conf`: "[Mount]\nWhat=/tank/a/\n",
		"c.mount":               "[Mount]\nWhat=/tank/c\nWhere=/c\nType=bind\n",
		"bound.mount":           "[Mount]\nWhat=/tank/b\nWhere=/bound\n",
		"maybe.mount":           "[Unit]\nConditionPathExists=/x\n[Mount]\nWhat=/tank/m\nWhere=/maybe\n",
		"disabled.mount":        "[Mount]\nWhat=/tank/d\nWhere=/disabled\n",
	} {
		err = errors.Join(err, os.MkdirAll(path.Dir(dir+name), 0o755), os.WriteFile(dir+name, []byte(text), 0o600))
	}
	for _, link := range []string{
		`local-fs.target.requires/a\x2db.mount`, "local-fs.target.wants/c.mount", "multi-user.target.requires/gone.mount",
		"tarn-share@b.target.wants/bound.mount", "local-fs.target.wants/maybe.mount",
	} {
		err = errors.Join(err, os.MkdirAll(path.Dir(dir+link), 0o755), os.Symlink(dir+path.Base(link), dir+link))
	}
	var got []string
	for _, l := range ReadBoot(etc) {
		got = append(got, fmt.Sprint(l.Unit, " ", l.Source, " ", l.Dir, " ", l.IsBind(), l.Required))
	}
	if want := []string{`a\x2db.mount /tank/a /a-b true true`, "c.mount /tank/c /c true false"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, want %q: %v", got, want, err)
	}
}
