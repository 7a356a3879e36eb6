package zfs

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestObjsetIsKnownOnlyOnceAndWhileMounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var o objsets
		mounted := []Dataset{{Name: "tank/a", Mounted: true, objset: 7}}
		for after, c := range map[string]struct {
			then  func()
			known bool
		}{
			"a listing":                 {func() {}, true},
			"an unmount":                {func() { o.take("tank/a") }, false},
			"a listing without a mount": {func() { o.note([]Dataset{{Name: "tank/a", objset: 8}}) }, false},
			"a long time":               {func() { <-time.After(objsetAge) }, false},
		} {
			o.note(mounted)
			c.then()
			if id, known := o.take("tank/a"); known != c.known || known && id != 7 {
				t.Errorf("after %s it is %d, known %t", after, id, known)
			}
		}
	})
}
