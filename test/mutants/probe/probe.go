// Package probe is called by instrumented code, so that one build has all mutants. The environment chooses one.
package probe

import (
	"fmt"
	"os"
	"strconv"
	"sync"
)

const (
	// MutantEnv has the number of the mutant that is switched on. They count from 1.
	MutantEnv = "TARN_MUTANT"
	// HitsEnv names a file that gets the number of each mutant that would have changed a value.
	HitsEnv = "TARN_MUTANT_HITS"
)

var (
	chosen, _ = strconv.Atoi(os.Getenv(MutantEnv)) // without it none is on
	// hits is opened at once, since some tests give up their rights. It is nil without HitsEnv.
	hits, _ = os.OpenFile(os.Getenv(HitsEnv), os.O_WRONLY|os.O_APPEND, 0)
	noted   sync.Map
)

// Or returns value, or dropped if the mutant id is switched on.
func Or[B ~bool](id int, dropped bool, value B) B {
	if id == chosen {
		return B(dropped)
	}
	if hits != nil && bool(value) != dropped {
		if _, again := noted.LoadOrStore(id, nil); !again {
			_, _ = fmt.Fprintln(hits, id) // a lost hit shows as a mutant that survives
		}
	}
	return value
}
