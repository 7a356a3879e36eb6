package cli

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// accessFlags name the NFS clients of a new share. Each value may begin with DATASET=.
type accessFlags struct {
	Allow   []string `sep:"none" help:"Address or prefix of NFS clients that may write; repeatable. With -r, DATASET=PREFIX gives one dataset its own clients, and DATASET=none gives it none." placeholder:"[DATASET=]PREFIX"`
	AllowRo []string `sep:"none" help:"The same for clients that may only read." placeholder:"[DATASET=]PREFIX"`
	Squash  []string `sep:"none" help:"NFS users that are mapped to the anonymous user: none, root or all (tarn:squash)." placeholder:"[DATASET=]WHOSE"`
	Anonuid []string `sep:"none" help:"UID of the anonymous user; 65534 by default (tarn:anonuid)." placeholder:"[DATASET=]UID"`
	Anongid []string `sep:"none" help:"GID of the anonymous user; 65534 by default (tarn:anongid)." placeholder:"[DATASET=]GID"`
}

// noClients is the value of --allow for a dataset that is not exported.
const noClients = "none"

// entries returns the flags as a value of ReplicateDatasetRequest.access.
func (f accessFlags) entries() (all []*tarnv1.ClientAccess, err error) {
	for _, flag := range []struct {
		name   string
		values []string
		add    func(a *tarnv1.ClientAccess, value string) error
	}{
		{"--allow", f.Allow, func(a *tarnv1.ClientAccess, v string) error { return addClients(a, &a.Allow, v) }},
		{"--allow-ro", f.AllowRo, func(a *tarnv1.ClientAccess, v string) error { return addClients(a, &a.AllowRo, v) }},
		{"--squash", f.Squash, func(a *tarnv1.ClientAccess, v string) error { return setSpec(&a.Squash, extraspec.SquashKey, v) }},
		{"--anonuid", f.Anonuid, func(a *tarnv1.ClientAccess, v string) error { return setSpec(&a.Anonuid, extraspec.AnonUIDKey, v) }},
		{"--anongid", f.Anongid, func(a *tarnv1.ClientAccess, v string) error { return setSpec(&a.Anongid, extraspec.AnonGIDKey, v) }},
	} {
		for _, text := range flag.values {
			dataset, value, named := strings.Cut(text, "=")
			if !named {
				dataset, value = "", text
			} else if dataset = strings.TrimSuffix(dataset, "/"); dataset == "" {
				return nil, usage("%s %s has no dataset before the =", flag.name, text)
			}
			i := slices.IndexFunc(all, func(a *tarnv1.ClientAccess) bool { return a.GetDataset() == dataset })
			if i < 0 {
				i, all = len(all), append(all, &tarnv1.ClientAccess{Dataset: dataset})
			}
			if err := flag.add(all[i], value); err != nil {
				return nil, usage("%s %w", flag.name, err)
			}
		}
	}
	return all, nil
}

// addClients adds a list with commas to one of the lists of an entry.
func addClients(a *tarnv1.ClientAccess, list *[]string, text string) error {
	if text == noClients {
		a.NoClients = true
		return nil
	}
	if text = strings.TrimSuffix(text, ","); text == "" && a.GetDataset() == "" {
		return nil
	}
	for to := range strings.SplitSeq(text, ",") {
		prefix, err := netip.ParsePrefix(to)
		if _, single := netip.ParseAddr(to); single != nil && (err != nil || prefix != prefix.Masked()) {
			return fmt.Errorf("%s is neither an address nor a prefix such as 192.0.2.0/24", to)
		}
		*list = append(*list, to)
	}
	return nil
}

func setSpec(field *string, key, value string) error {
	*field = strings.ToLower(value)
	if err := extraspec.Check(key, *field); err != nil {
		return fmt.Errorf("%q %w", value, err)
	}
	return nil
}

// setAccess puts entries into a request. A plain list of clients goes into the field allow: the plan is shorter for it,
// and programs find it there in the output.
func setAccess(req *tarnv1.ReplicateDatasetRequest, entries []*tarnv1.ClientAccess) {
	if len(entries) == 1 && proto.Equal(entries[0], &tarnv1.ClientAccess{Allow: entries[0].GetAllow()}) {
		req.Allow = entries[0].GetAllow()
	} else {
		req.Access = entries
	}
}

// flagsOf returns the flags for each entry that has any.
func flagsOf(entries []*tarnv1.ClientAccess) (lines []string) {
	for _, a := range entries {
		var flags []string
		add := func(flag, value string) {
			if value != "" {
				flags = append(flags, flag+" "+shellWord(strings.TrimPrefix(a.GetDataset()+"="+value, "=")))
			}
		}
		if a.GetNoClients() {
			add("--allow", noClients)
		}
		add("--allow", strings.Join(a.GetAllow(), ","))
		add("--allow-ro", strings.Join(a.GetAllowRo(), ","))
		add("--squash", a.GetSquash())
		add("--anonuid", a.GetAnonuid())
		add("--anongid", a.GetAnongid())
		if len(flags) > 0 {
			lines = append(lines, strings.Join(flags, " "))
		}
	}
	return lines
}

// commandWith returns the lines of this command with other flags of access.
func (c *replicateCmd) commandWith(entries []*tarnv1.ClientAccess) []string {
	words := []string{"tarn replicate"}
	on := func(flag string, set bool) {
		if set {
			words = append(words, flag)
		}
	}
	with := func(flag, value string) { on(flag+" "+shellWord(value), value != "") }
	on("-r", c.Recursive)
	on(shellWord(c.Dataset), true)
	with("--to", c.To)
	with("--from", c.From)
	for _, pattern := range c.Exclude {
		with("--exclude", pattern)
	}
	with("--copy", c.Copy)
	with("--into", c.Into)
	with("--name", c.Name)
	with("--type", c.Type)
	with("--keep", c.Keep)
	with("--keep-copy", c.KeepCopy)
	on("--one-instant", c.OneInstant)
	on("--own-paths", c.OwnPaths)
	on("--no-history", c.NoHistory)
	flags := flagsOf(entries)
	if len(flags) == 1 {
		return []string{strings.Join(append(words, flags...), " ")}
	}
	return append([]string{strings.Join(words, " ")}, flags...)
}
