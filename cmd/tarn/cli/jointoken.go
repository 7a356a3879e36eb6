package cli

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type tokenCmd struct {
	Create tokenCreate `cmd:"" help:"Create a join token. It is shown only once."`
	List   tokenList   `cmd:"" help:"List usable and used join tokens."`
	Revoke tokenRevoke `cmd:"" help:"Revoke an unused join token."`
}

type tokenCreate struct {
	Role        string        `arg:"" enum:"agent,control,client" help:"Role that the token grants: agent, control or client."`
	TTL         time.Duration `name:"ttl" help:"How long the token is valid." default:"1h"`
	ForProject  string        `help:"For the role client: the client's project."`
	ProjectRole string        `help:"For the role client: the role in the project, member or reader." enum:"member,reader," default:""`
	Returning   string        `help:"For a reinstalled machine: the host (name or id) or control-plane node (id) whose identity it gets back." placeholder:"NODE"`
	secretFlags
}

func (c *tokenCreate) Run(ctx context.Context, a *app, api *client.Client) error {
	answer, err := api.Operator.CreateJoinToken(ctx, &tarnv1.CreateJoinTokenRequest{
		Role: c.Role, Ttl: durationpb.New(c.TTL), ProjectId: c.ForProject, ProjectRole: c.ProjectRole, NodeId: c.Returning,
	})
	if err != nil {
		return err
	}
	if a.Output != "table" && c.TokenFile == "" {
		return a.PrintMachine(a.stdout, answer)
	}
	if err := c.printSecret(a, answer.GetToken()); err != nil {
		return err
	}
	if !a.Quiet {
		fmt.Fprintf(a.stderr, "usable once until %s: tarn join --token-file FILE --address HOST:PORT --dir DIR\n", stampText(answer.GetExpiresAt()))
	}
	return nil
}

var tokenView = view[*tarnv1.JoinTokenInfo]{
	id: (*tarnv1.JoinTokenInfo).GetId,
	list: []column[*tarnv1.JoinTokenInfo]{
		{"ID", (*tarnv1.JoinTokenInfo).GetId},
		{"ROLE", (*tarnv1.JoinTokenInfo).GetRole},
		{"PROJECT", (*tarnv1.JoinTokenInfo).GetProjectId},
		{"RETURNING", (*tarnv1.JoinTokenInfo).GetNodeId},
		{"ENDS", func(t *tarnv1.JoinTokenInfo) string { return stampText(t.GetExpiresAt()) }},
		{"USED BY", (*tarnv1.JoinTokenInfo).GetUsedBy},
		{"MADE BY", (*tarnv1.JoinTokenInfo).GetCreatedBy},
	},
}

type tokenList struct{}

func (c *tokenList) Run(ctx context.Context, a *app, api *client.Client) error {
	answer, err := api.Operator.ListJoinTokens(ctx, &tarnv1.ListJoinTokensRequest{})
	if err != nil {
		return err
	}
	return tokenView.printList(a, a.stdout, answer.GetJoinTokens())
}

type tokenRevoke struct {
	ID string `arg:"" help:"Id of the token, from tarn operator token list."`
}

func (c *tokenRevoke) Run(ctx context.Context, a *app, api *client.Client) error {
	if _, err := api.Operator.RevokeJoinToken(ctx, &tarnv1.GetRequest{Id: c.ID}); err != nil {
		return err
	}
	a.PrintResult(c.ID, "join token %s is withdrawn", c.ID)
	return nil
}
