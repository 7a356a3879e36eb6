package web

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"net/http"
	"slices"
	"strings"
	"unicode"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

// The policy's names of the actions that have buttons.
const (
	actPromote  = "share_replica:promote"
	actForce    = "share_replica:promote_forced"
	actAttest   = "share_replica:attest_host_is_down"
	actResync   = "share_replica:resync"
	actSnapshot = "share_snapshot:create"
	actRevert   = "share:revert"
	actDrain    = "host:drain"
	actFailover = "host:failover"
)

// preview is the content of the page on which a person confirms an action.
type preview struct {
	// Subject is the name of the share or host, and Back the path of its page below the site's base.
	Subject, Back string
	Title         string
	// Effects are sentences that say what will happen, and Losses those about data that are lost.
	Effects, Losses []string
	// Blockers will hold the action up. Obstacle, if set, says why it cannot be taken at all.
	Blockers []string
	Obstacle string
	// Shares is the plan of a host's failover.
	Shares []*tarnv1.ShareFailover
	// Command does the same on the command line.
	Command string

	// Request is the request that the button sends. The form carries it, so that the person agrees to
	// the state and the loss that were shown, and a second click repeats the same request.
	Request proto.Message
	Button  string
	// AsksName adds a field for a name. Attest, if set, is a statement that the person has to confirm.
	AsksName    bool
	Attest      string
	NeedsReason bool

	// Refusal is the error of the attempt before this preview, and Reason the reason given with it.
	Refusal, Reason string
}

// Encoded returns the value of the form's field "request".
func (p *preview) Encoded() (string, error) {
	data, err := proto.Marshal(p.Request)
	return base64.RawURLEncoding.EncodeToString(data), err
}

// form is a confirmed preview.
type form struct {
	request, name, reason string
	attested              bool
}

// decode fills req with the preview's request. The services check it like any other.
func (f form) decode(req proto.Message) error {
	data, err := base64.RawURLEncoding.DecodeString(f.request)
	if err != nil || len(data) == 0 || proto.Unmarshal(data, req) != nil {
		return connect.NewError(connect.CodeInvalidArgument, errors.New("the form is damaged: read the preview and confirm it again"))
	}
	return nil
}

// action adds the routes of an action. A GET request shows its preview. A POST request takes it and
// leads back to the subject's page, or shows a new preview with the refusal.
func (s *site) action(path, name string, plan func(*visit) (*preview, error), take func(context.Context, *client.Client, form) error) {
	show := func(v *visit, refusal error) {
		ctx, cancel := context.WithTimeout(v.ctx, nodePatience)
		defer cancel()
		v.ctx, v.previews = ctx, true
		p, err := plan(v)
		if err != nil {
			v.fail(cmp.Or(refusal, err))
			return
		}
		status := http.StatusOK
		if refusal != nil {
			status, p.Refusal, p.Reason = statusOf(refusal), errorText(refusal), v.r.PostFormValue("reason")
		}
		p.NeedsReason = p.NeedsReason || slices.Contains(v.who.GetReasonRequired(), name)
		v.show(status, "action", p)
	}
	s.get(path, name, func(v *visit) { show(v, nil) })
	s.mux.HandleFunc("POST "+s.base+path, s.admit(name, func(v *visit) {
		if !readForm(v.w, v.r, maxForm) {
			return
		}
		if err := v.take(name, take); err != nil {
			show(v, err)
			return
		}
		subject, _ := strings.CutSuffix(v.r.URL.EscapedPath(), path[strings.LastIndexByte(path, '/'):])
		http.Redirect(v.w, v.r, subject, http.StatusSeeOther)
	}))
}

// take calls the action name with the request's form, and gives its reason to the audit log.
func (v *visit) take(name string, action func(context.Context, *client.Client, form) error) error {
	field := v.r.PostFormValue
	f := form{
		request: field("request"), name: strings.TrimSpace(field("name")), attested: field("attest") != "",
		reason: strings.TrimSpace(strings.Join(strings.FieldsFunc(field("reason"), unicode.IsControl), " ")),
	}
	if f.reason == "" && slices.Contains(v.who.GetReasonRequired(), name) {
		return connect.NewError(connect.CodeInvalidArgument, errors.New("the policy requires a reason for "+name))
	}
	ctx, cancel := context.WithTimeout(v.ctx, 2*nodePatience)
	defer cancel()
	ctx, call := connect.NewClientContext(ctx)
	if f.reason != "" {
		call.RequestHeader().Set(client.ReasonHeader, f.reason)
	}
	defer v.statuses.forget()
	defer v.inventories.forget()
	defer v.onHosts.forget()
	return action(ctx, v.api, f)
}
