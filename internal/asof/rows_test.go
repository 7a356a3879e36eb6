package asof

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"tarn/internal/testenv"
)

func at(n int) time.Time { return time.Unix(1_700_000_000+int64(n), 0) }

// states returns states at some times. A negative one is marked.
func states(times ...int) (all []State) {
	for _, n := range times {
		all = append(all, State{GUID: uint64(max(n, -n)), Time: at(max(n, -n)), Marked: n < 0})
	}
	return all
}

func text(copies []Copy, rows []Row) string {
	var words []string
	for _, r := range rows {
		word := r.Name + "=" + r.ID + map[Outcome]string{NoState: ":no-state", NoCopy: ":no-copy", Excluded: ":excluded", Later: ":later"}[r.Outcome]
		if r.Outcome == Found {
			word += fmt.Sprint("@", copies[r.Copy].States[r.State].GUID)
		}
		words = append(words, word)
	}
	return strings.Join(words, " ")
}

func TestRows(t *testing.T) {
	copies := []Copy{
		{ID: "top", Name: "/", States: states(1)},
		{ID: "a", Name: "/a", States: states(1, -4, 30)},
		{ID: "a", Name: "/a", States: states(22)}, // undone by a revert
		{ID: "ab", Name: "/ab", States: states(1)},
		{ID: "moved", Name: "/ab/x", States: states(2, 12)},
		{ID: "pruned", Name: "/ab/p", States: states(20)},
		{ID: "swap", Name: "/swap", Excluded: true},
		{ID: "new", Name: "/db", States: states(9)},
		{ID: "old", Name: "/db", States: states(3), Left: at(50)},
	}
	journal := Journal{
		{ID: "moved", Name: "/a/x", From: at(2)}, {ID: "moved", Name: "/ab/x", From: at(10)}, {ID: "pruned", Name: "/ab/p", From: at(6)},
		{ID: "old", Name: "/db", From: at(3), Until: at(7)}, {ID: "lost", Name: "/a/l", From: at(14), Until: at(16)},
	}
	for _, c := range []struct {
		q    Query
		want string
	}{
		{Query{Name: "/", At: Latest}, "/=top@1 /a=a@30 /ab=ab@1 /ab/p=pruned@20 /ab/x=moved@12 /db=new@9 /swap=swap:excluded"},
		{Query{Name: "/a", At: at(5)}, "/a=a@4 /a/l=lost:later /a/x=moved@2"},
		{Query{Name: "/a", At: at(15)}, "/a=a@4 /a/l=lost:no-copy"},
		{Query{Name: "/a", At: at(25)}, "/a=a@22"},
		{Query{Name: "/a", At: at(40), Consistent: true}, "/a=a@4 /a/l=lost:later /a/x=moved:no-state"},
		{Query{Name: "/ab", At: at(5)}, "/ab=ab@1 /ab/p=pruned:later"},
		{Query{Name: "/ab", At: at(11)}, "/ab=ab@1 /ab/p=pruned:no-state /ab/x=moved@2"},
		{Query{Name: "/a/x/file", At: at(5)}, "/a/x=moved@2"},
		{Query{Name: "/ab/x/file", At: at(5)}, "/ab/x=moved@2"},
		{Query{Name: "/db", At: at(5)}, "/db=old@3"},
		{Query{Name: "/db/file", At: at(8)}, "/=top@1"},
		{Query{Name: "/db", ID: "old", At: Latest}, "/db=old@3"},
	} {
		if got := text(copies, Rows(copies, journal, c.q)); got != c.want {
			t.Errorf("%+v:\n got %s\nwant %s", c.q, got, c.want)
		}
	}
}

// life is the true story of a tree. names has its datasets' ids by name, for each even second.
type life struct {
	names   []map[string]string
	copies  map[string]*Copy
	journal Journal
}

// step changes the tree: a dataset comes, goes, moves, is written or is marked.
func (l *life) step(chance *rand.Rand) {
	now, names := 2*len(l.names), maps.Clone(l.names[len(l.names)-1])
	all := slices.Sorted(maps.Keys(names))
	one, free, act := all[chance.IntN(len(all))], path.Join(all[chance.IntN(len(all))], []string{"a", "ab", "a b"}[chance.IntN(3)]), chance.IntN(7)
	usable := names[free] == ""
	if id := fmt.Sprint(now); act < 3 && usable {
		names[free], l.copies[id] = id, &Copy{ID: id, Name: free, States: states(now)}
		l.journal = append(l.journal, Stay{ID: id, Name: free, From: at(now)})
	}
	for _, name := range all {
		switch c := l.copies[names[name]]; {
		case name != one && one != "/" && !strings.HasPrefix(name, one+"/"):
		case act == 3 && one != "/":
			stay := l.journal.Last(c.ID)
			stay.Until, c.Left = at(now), at(now+chance.IntN(20))
			l.journal = append(l.journal, stay)
			delete(names, name)
		case act == 4 && usable && !Within(free, one):
			c.Name = free + strings.TrimPrefix(name, one)
			names[c.Name], l.journal = c.ID, append(l.journal, Stay{ID: c.ID, Name: c.Name, From: at(now)})
			delete(names, name)
		case act == 5 && name == one:
			c.States = append(c.States, states(now)...)
		case act == 6:
			c.States = append(c.States, states(-now)...)
		}
	}
	l.names = append(l.names, names)
}

// want returns the rows of a name at a step, from the record.
func (l *life) want(top string, step int, marked bool) string {
	var words []string
	for _, name := range slices.Sorted(maps.Keys(l.names[step])) {
		id, end := l.names[step][name], ":no-state"
		if l.copies[id] == nil {
			end = ":no-copy"
		}
		for _, s := range cmp.Or(l.copies[id], &Copy{}).States {
			if int(s.GUID) <= 2*step && (s.Marked || !marked) {
				end = fmt.Sprint("@", s.GUID)
			}
		}
		if name == top || top == "/" || strings.HasPrefix(name, top+"/") {
			words = append(words, name+"="+id+end)
		}
	}
	return strings.Join(words, " ")
}

// TestRandomLives asks a target that lacks some datasets and some older states.
func TestRandomLives(t *testing.T) {
	chance := testenv.Rand(t)
	for range 1000 {
		l := &life{names: []map[string]string{{"/": "0"}}, copies: map[string]*Copy{"0": {ID: "0", Name: "/", States: states(0)}}, journal: Journal{{ID: "0", Name: "/", From: at(0)}}}
		for range 30 {
			l.step(chance)
		}
		var copies []Copy
		for _, id := range slices.Sorted(maps.Keys(l.copies)) {
			c := l.copies[id]
			if c.States = c.States[chance.IntN(2)*chance.IntN(len(c.States)):]; chance.IntN(8) == 0 {
				delete(l.copies, id)
			} else {
				copies = append(copies, *c)
			}
		}
		step := chance.IntN(len(l.names))
		names := slices.Sorted(maps.Keys(l.names[step]))
		q := Query{Name: names[chance.IntN(len(names))], At: at(2*step + 1)}
		q.Consistent = step > 0 && strings.Contains(l.want(q.Name, step, true)+" ", fmt.Sprint("@", 2*step, " "))
		rows := slices.DeleteFunc(Rows(copies, l.journal, q), func(r Row) bool { return r.Outcome == Later })
		if got, want := text(copies, rows), l.want(q.Name, step, q.Consistent); got != want {
			t.Fatalf("%+v:\n got %s\nwant %s\n%v", q, got, want, l.names)
		}
	}
}

func TestJournalOfAnEarlierCluster(t *testing.T) {
	_, old := Parse("g|old,1,0,a|old,5,0,b")
	for now, want := range map[string]string{"g|new,9,0,b": "g|new,1,0,a|new,5,0,b|new,9,0,b", "g|new,9,0,c": "g|new,9,0,c"} {
		if _, j := Parse(now); j.After(old).Text("g") != want || j.After(j.After(old)).Text("g") != want {
			t.Errorf("%s: %s", now, j.After(old).Text("g"))
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("g|m,1,0,a/b|x,2,3,../c|broken")
	f.Add("g" + strings.Repeat("|member,1,0,name", 100))
	f.Fuzz(func(t *testing.T, text string) {
		_, j := Parse(text)
		_, again := Parse(j.Text("g"))
		if len(j.Text("g")) > 1023 || !slices.Equal(again, j[len(j)-len(again):]) || strings.Contains(j.last().Name+"/", "/../") {
			t.Errorf("%v became %v", j, again)
		}
	})
}

func TestCasesThatLookRight(t *testing.T) {
	var many Journal
	for i := range 100 {
		many = append(many, Stay{ID: fmt.Sprint(i), Name: fmt.Sprint("/b/", i), From: at(1)})
	}
	for want, c := range map[string]struct {
		copies  []Copy
		journal Journal
		id      string
	}{
		"/a=old@2":      {copies: []Copy{{ID: "imported", Name: "/a", States: states(3)}, {ID: "old", Name: "/a", States: states(2), Left: at(8)}}, journal: Journal{{ID: "imported", Name: "/a", From: at(9)}}},
		"/a=reverted@1": {copies: []Copy{{ID: "reverted", Name: "/a", States: append(states(1), State{GUID: 2, Time: at(2), Aside: at(3)})}}},
		"/a=gone@1 /a/b=child@1": {
			copies: []Copy{{ID: "gone", Name: "/a", States: states(1), Left: at(3)}, {ID: "child", Name: "/a/b", States: states(1), Left: at(2)}, {ID: "new", Name: "/a/c", States: states(4)}}, id: "gone",
		},
		"/a=a@1 /a/perhaps-more=more:no-copy": {copies: []Copy{{ID: "a", Name: "/a", States: states(1)}}, journal: many.Abridged()},
	} {
		if got := text(c.copies, Rows(c.copies, c.journal, Query{Name: "/a", ID: c.id, At: at(5)})); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
