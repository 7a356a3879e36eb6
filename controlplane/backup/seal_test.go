package backup

import (
	"bytes"
	"strings"
	"testing"
)

// FuzzUnseal requires that only the pieces that were sealed come out, in their order.
func FuzzUnseal(f *testing.F) {
	var sealed []byte
	secret := []byte("key")
	for piece := range Seal(secret, func(yield func([]byte, error) bool) { _ = yield([]byte("first "), nil) && yield([]byte("second"), nil) }) {
		sealed = append(sealed, piece...)
	}
	var plain bytes.Buffer
	if err := Unseal(&plain, secret, bytes.NewReader(sealed)); err != nil || plain.String() != "first second" || !IsSealed(bytes.NewReader(sealed)) {
		f.Fatalf("%q, %v", &plain, err)
	}
	if Unseal(&plain, []byte("other"), bytes.NewReader(sealed)) == nil || bytes.Contains(sealed, []byte("first")) {
		f.Fatal("it can be read without the secret")
	}
	for i := range sealed {
		f.Add(sealed[:i])
		f.Add(append(append(bytes.Clone(sealed[:i]), sealed[i]^1), sealed[i+1:]...))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var out bytes.Buffer
		if _ = Unseal(&out, secret, bytes.NewReader(data)); !strings.HasPrefix("first second", out.String()) {
			t.Errorf("%q came out", &out)
		}
	})
}
