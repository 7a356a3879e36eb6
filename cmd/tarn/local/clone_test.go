package local

import "testing"

func TestCloneDoesNotTakeItsOriginalForItsOwnDaemon(t *testing.T) {
	for listen, want := range map[string]string{
		"0.0.0.0:7400": "127.0.0.1:7400", "[::]:7400": "127.0.0.1:7400", "127.0.1.1:7400": "127.0.1.1:7400", "203.0.113.2:7400": "",
	} {
		if got := ownListener(listen); got != want {
			t.Errorf("%s: %q, want %q", listen, got, want)
		}
	}
}
