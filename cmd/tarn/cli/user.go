package cli

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type userCmd struct {
	Create userCreate `cmd:"" help:"Create a user and a token. The token is shown only once."`
	Renew  userRenew  `cmd:"" help:"Issue a new token for a user. The previous token stops working."`
	Env    userEnv    `cmd:"" help:"Print the shell variables with which OpenStack's clients log in as a user."`
	List   userList   `cmd:"" help:"List users, and certificates that were revoked."`
	Revoke userRevoke `cmd:"" help:"Revoke the access of a user, or of the holder of a certificate."`
}

var userView = view[*tarnv1.User]{
	id: (*tarnv1.User).GetId,
	list: []column[*tarnv1.User]{
		{"ID", (*tarnv1.User).GetId},
		{"NAME", func(u *tarnv1.User) string { return cmp.Or(u.GetName(), "(certificate)") }},
		{"ROLE", func(u *tarnv1.User) string { return cmp.Or(u.GetRole(), "-") }},
		{"PROJECT", func(u *tarnv1.User) string { return cmp.Or(u.GetProjectId(), "-") }},
		{"ENDS", func(u *tarnv1.User) string { return stampText(u.GetExpiresAt()) }},
		{"STATE", userState},
	},
}

func userState(u *tarnv1.User) string {
	switch {
	case u.GetRevokedAt() != nil:
		return "revoked: " + u.GetRevokedReason()
	case !time.Now().Before(u.GetExpiresAt().AsTime()):
		return "expired"
	}
	return "valid"
}

type userCreate struct {
	Name       string        `arg:"" help:"Unique name of the user. Policies can refer to it."`
	Role       string        `help:"Role of the user: reader, member or operator." enum:"reader,member,operator" required:""`
	ForProject string        `help:"Project of a reader or member. Defaults to your current project."`
	TTL        time.Duration `name:"ttl" help:"How long the token is valid." default:"720h"`
	FormerName bool          `help:"Reuse a name that belonged to another user. A policy's rules for that name do not apply to the new user: put the new id into them."`
	secretFlags
}

func (c *userCreate) Run(ctx context.Context, a *app, api *client.Client) error {
	project := c.ForProject
	if c.Role != "operator" {
		if project = cmp.Or(project, a.Project); project == "" {
			return usage("a %s belongs to a project", c.Role).next("name it with --for-project")
		}
	}
	answer, err := api.Operator.CreateUser(ctx, &tarnv1.CreateUserRequest{
		Name: c.Name, Role: c.Role, ProjectId: project, Ttl: durationpb.New(c.TTL), FormerName: c.FormerName,
	})
	if err != nil {
		return err
	}
	return c.printUserToken(ctx, a, answer)
}

func (f secretFlags) printUserToken(ctx context.Context, a *app, answer *tarnv1.CreateUserResponse) error {
	if a.Output != "table" && f.TokenFile == "" {
		return a.PrintMachine(a.stdout, answer)
	}
	if err := f.printSecret(a, answer.GetToken()); err != nil {
		return err
	}
	u := answer.GetUser()
	login, err := a.loginOf(ctx, u, f.TokenFile)
	if err != nil {
		// Only warn: the token is valid, and an error would make the user create another one.
		a.Warn(err.Error())
	}
	if a.Quiet {
		return nil
	}
	of := ""
	if p := u.GetProjectId(); p != "" {
		of = " of project " + command.Printable(p)
	}
	fmt.Fprintf(a.stderr, "user %s%s until %s; put the token into a file that only its owner can read, and its name into client.toml as token_file\n",
		u.GetId(), of, stampText(u.GetExpiresAt()))
	if login.caFile != "" {
		fmt.Fprintf(a.stderr, "OpenStack's clients need OS_AUTH_URL=%s OS_USERNAME=%s OS_PROJECT_NAME=%s OS_CACERT=%s and the token as OS_PASSWORD: eval \"$(tarn user env --token-file %s)\"\n",
			shellWord(login.url), u.GetName(), shellWord(login.project), shellWord(login.caFile), shellWord(cmp.Or(f.TokenFile, "FILE")))
	}
	return nil
}

type userRenew struct {
	User    string        `arg:"" help:"Name or id of the user."`
	TTL     time.Duration `name:"ttl" help:"How long the token is valid. Defaults to the lifetime of the present one."`
	Overlap time.Duration `help:"Keep the present token valid for this long, such as 24h, so that a program can change over."`
	secretFlags
}

func (c *userRenew) Run(ctx context.Context, a *app, api *client.Client) error {
	req := renewal(c.User, c.TTL)
	if c.Overlap != 0 {
		req.Overlap = durationpb.New(c.Overlap)
	}
	answer, err := api.Operator.RenewUser(ctx, req)
	if err != nil {
		return err
	}
	return c.printUserToken(ctx, a, answer)
}

type userList struct {
	OfProject string `help:"List only the users of this project."`
}

func (c *userList) Run(ctx context.Context, a *app, api *client.Client) error {
	answer, err := api.Operator.ListUsers(ctx, &tarnv1.ListUsersRequest{ProjectId: c.OfProject})
	if err != nil {
		return err
	}
	return userView.printList(a, a.stdout, answer.GetUsers())
}

type userRevoke struct {
	User   string `arg:"" help:"Name or id of a user, or the UUID in a certificate."`
	Reason string `help:"Reason, which is recorded with the revocation." required:""`
}

func (c *userRevoke) Run(ctx context.Context, a *app, api *client.Client) error {
	u, err := api.Operator.RevokeUser(ctx, &tarnv1.RevokeUserRequest{User: c.User, Reason: c.Reason})
	if err != nil {
		return err
	}
	a.PrintResult(u.GetId(), "%s is revoked", cmp.Or(u.GetName(), u.GetId()))
	return nil
}
