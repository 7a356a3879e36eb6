package cli

import (
	"bytes"
	"strings"
	"testing"
)

func TestVersion(t *testing.T) {
	module, _ := buildInfo("")
	for _, c := range []struct{ release, args, want string }{
		{"1.2.3", "--version", "tarn 1.2.3 "},
		{"1.2.3", "version", "tarn 1.2.3 "},
		{"1.2.3", "--version -o json", `"version": "1.2.3"`},
		{"", "--version", "tarn " + module + " "},
	} {
		var out bytes.Buffer
		code := Program{Version: c.release}.Run(t.Context(), strings.Fields(c.args), nil, nil, &out, &out)
		if code != exitOK || !strings.Contains(out.String(), c.want) {
			t.Errorf("%+v: exit code %d: %s", c, code, out.String())
		}
	}
}
