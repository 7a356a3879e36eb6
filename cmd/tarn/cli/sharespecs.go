package cli

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
)

// clientSpecs are the extra specs that say how clients reach a share and what they may do in it.
type clientSpecs struct {
	Owner  string `help:"Number of the user whose the root directory is (extra spec tarn:owner)." placeholder:"UID"`
	Group  string `help:"Number of its group (tarn:group)." placeholder:"GID"`
	Mode   string `help:"Its mode, as in 2770 (tarn:mode)." placeholder:"MODE"`
	Squash string `help:"Whose identity NFS clients lose: none, root or all (tarn:squash)." placeholder:"WHOSE"`

	AddressPool    string `help:"Give it a service address of this pool (tarn:address_pool); operators only." placeholder:"POOL"`
	ServiceAddress string `name:"address" help:"Give it this service address (tarn:address); with set, none releases it; operators only." placeholder:"IP"`
}

func (c *clientSpecs) short() map[string]string {
	return map[string]string{
		"tarn:owner": c.Owner, "tarn:group": c.Group, "tarn:mode": c.Mode, "tarn:squash": c.Squash,
		"tarn:address_pool": c.AddressPool, "tarn:address": c.ServiceAddress,
	}
}

// with adds to what --spec says what the flags of their own say.
func (c *clientSpecs) with(spec []string) (map[string]string, error) {
	specs, err := pairs("--spec", spec)
	if err != nil {
		return nil, err
	}
	return specs, addSpecs(specs, c.short())
}

func addSpecs(specs, short map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(short)) {
		if short[key] == "" {
			continue
		}
		if _, twice := specs[key]; twice {
			return usage("%s is given twice: by --spec and by a flag of its own", key)
		}
		specs[key] = short[key]
	}
	return nil
}

// specFlags change what one share is promised, in place of what its type says.
type specFlags struct {
	clientSpecs
	Rpo             string   `help:"How far a replica may be behind (tarn:rpo); operators only, as all that follow." placeholder:"DURATION"`
	RateLimit       string   `help:"Bytes a second of each replication stream, as in 10M; 0 for no limit (tarn:rate_limit)." placeholder:"RATE"`
	Keep            string   `help:"How long replication snapshots stay, as in 24h:1h,30d:1d; none for the newest only (tarn:keep)." placeholder:"POLICY"`
	AutoFailover    string   `help:"Fail over automatically if no more than this is lost; off for never (tarn:auto_failover)." placeholder:"DURATION"`
	ReplicationType string   `help:"readable, dr, or none for a share without replicas." placeholder:"TYPE"`
	MinSize         string   `help:"Smallest size that it may be shrunk to; none for any." placeholder:"SIZE"`
	MaxSize         string   `help:"Largest size that it may be extended to; none for any." placeholder:"SIZE"`
	Spec            []string `short:"e" aliases:"extra-spec" sep:"none" placeholder:"KEY=VALUE" help:"Any extra spec; repeatable. docs/reference/share-types.md lists them."`
	UnsetSpec       []string `sep:"none" placeholder:"KEY" help:"Have this extra spec not, whatever the type says; repeatable."`
	ResetSpec       []string `sep:"none" placeholder:"KEY" help:"Have this extra spec as the type has it; repeatable."`
	DryRun          bool     `help:"Say what the extra specs would change, and change nothing."`
}

// request is nil when no flag asks for a change.
func (c *specFlags) request() (*tarnv1.SetShareSpecsRequest, error) {
	specs, err := pairs("--spec", c.Spec)
	if err != nil {
		return nil, err
	}
	req := &tarnv1.SetShareSpecsRequest{ExtraSpecs: specs, UnsetKeys: c.UnsetSpec, ResetKeys: c.ResetSpec, DryRun: c.DryRun}
	short := c.short()
	if c.AddressPool != "" || c.ServiceAddress != "" { // one replaces what the other said before
		short["tarn:address_pool"], short["tarn:address"] = cmp.Or(c.AddressPool, "none"), cmp.Or(c.ServiceAddress, "none")
	}
	short["tarn:rpo"], short["tarn:rate_limit"], short["tarn:keep"] = c.Rpo, c.RateLimit, c.Keep
	short["tarn:auto_failover"], short["replication_type"] = c.AutoFailover, c.ReplicationType
	if short["provisioning:min_share_size"], err = sizeSpec("--min-size", c.MinSize); err != nil {
		return nil, err
	}
	if short["provisioning:max_share_size"], err = sizeSpec("--max-size", c.MaxSize); err != nil {
		return nil, err
	}
	for key, value := range short {
		if value == "off" || value == "none" && key != "tarn:squash" {
			req.UnsetKeys = append(req.UnsetKeys, key)
			delete(short, key)
		}
	}
	slices.Sort(req.GetUnsetKeys())
	if err := addSpecs(specs, short); err != nil {
		return nil, err
	}
	if len(specs)+len(req.GetUnsetKeys())+len(req.GetResetKeys()) == 0 {
		return nil, nil
	}
	return req, nil
}

// sizeSpec is a size as extra specs have it.
func sizeSpec(flag, text string) (string, error) {
	if text == "" || text == "none" {
		return text, nil
	}
	var size gib
	if err := size.UnmarshalText([]byte(text)); err != nil {
		return "", usage("%s: %w", flag, err)
	}
	return strconv.FormatInt(int64(size), 10), nil
}

// setSpecs changes a share, or says what would change: then the answer has no share.
func (a *app) setSpecs(ctx context.Context, req *tarnv1.SetShareSpecsRequest) (*tarnv1.Share, error) {
	answer, err := a.api.Shares.SetShareSpecs(ctx, req)
	if err != nil {
		return nil, err
	}
	c := answer.GetChange()
	if !req.GetDryRun() {
		for _, u := range c.GetUnmet() {
			fmt.Fprintln(a.stderr, unmetText(u))
		}
		return answer.GetShare(), nil
	}
	if a.Output != "table" {
		return nil, printMachine(a, a.stdout, c)
	}
	fmt.Fprintf(a.stdout, "%s\n%s", printable(cmp.Or(c.GetShareName(), c.GetShareId())), changeText(c))
	if len(c.GetObstacles()) > 0 {
		return nil, fail(exitRefused, "the share cannot change in this way")
	}
	return nil, nil
}

// changeText says what a change of its extra specs means for a share, in indented lines.
func changeText(c *tarnv1.ShareSpecsChange) string {
	var lines []string
	add := func(format string, args ...any) { lines = append(lines, "  "+fmt.Sprintf(format, args...)+"\n") }
	for _, s := range c.GetChanges() {
		add("%s: %s becomes %s", s.GetKey(), cmp.Or(s.GetFrom(), "(absent)"), cmp.Or(s.GetTo(), "(absent)"))
	}
	if own := c.GetKeptKeys(); len(own) > 0 {
		add("decided for this share alone, stays: %s", strings.Join(own, ", "))
	}
	for _, o := range c.GetObstacles() {
		add("cannot change: %s", strings.TrimPrefix(o.GetField()+": "+o.GetRule(), ": "))
	}
	for _, u := range c.GetUnmet() {
		add("%s", unmetText(u))
	}
	if len(lines) == 0 {
		add("nothing changes")
	}
	return strings.Join(lines, "")
}

func unmetText(u *tarnv1.UnmetPromise) string {
	if u.GetReplicaId() == "" {
		return "not as promised: " + u.GetReason()
	}
	return fmt.Sprintf("not as promised: replica %s stays where it is: %s", u.GetReplicaId(), u.GetReason())
}

// specsText lists a share's extra specs and which of them are its own.
func specsText(s *tarnv1.Share) string {
	var lines []string
	for _, key := range slices.Sorted(maps.Keys(s.GetExtraSpecs())) {
		line := key + "=" + s.GetExtraSpecs()[key]
		if slices.Contains(s.GetOwnSpecKeys(), key) {
			line += " (its own)"
		}
		lines = append(lines, line)
	}
	for _, key := range s.GetOwnSpecKeys() {
		if _, has := s.GetExtraSpecs()[key]; !has {
			lines = append(lines, "without "+key+" (its own)")
		}
	}
	return strings.Join(lines, "\n")
}
