package cli

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type notifyCmd struct {
	Add    notifyAdd    `cmd:"" help:"Add a receiver for the whole cluster. Its secrets are never shown again."`
	List   notifyList   `cmd:"" help:"List the receivers, and whether messages reach them."`
	Test   notifyTest   `cmd:"" help:"Send a test message, or call a heartbeat URL once."`
	Delete notifyDelete `cmd:"" help:"Remove receivers."`
}

var receiverView = view[*tarnv1.Receiver]{
	id: (*tarnv1.Receiver).GetName,
	list: []column[*tarnv1.Receiver]{
		{"NAME", (*tarnv1.Receiver).GetName},
		{"KIND", func(r *tarnv1.Receiver) string { return enumText(r.GetKind()) }},
		{"DESTINATION", (*tarnv1.Receiver).GetDestination},
		{"PENDING", func(r *tarnv1.Receiver) string { return strconv.Itoa(int(r.GetPending())) }},
		{"FAILING SINCE", func(r *tarnv1.Receiver) string { return stampText(r.GetFailingSince()) }},
		{"ERROR", sentence((*tarnv1.Receiver).GetError)},
	},
}

type notifyAdd struct {
	URL     string `arg:"" optional:"" name:"url" help:"The receiver's URL; - reads it from standard input, so that it stays out of the shell's history."`
	URLFile string `name:"url-file" help:"Read the URL from this file." placeholder:"FILE"`
	Name    string `help:"Name of the receiver. Defaults to its kind."`
}

// Help implements kong.HelpProvider.
func (notifyAdd) Help() string {
	return `The forms of URL:

	smtp://USER:PASSWORD@HOST?to=ADDRESS   mail with STARTTLS; smtps:// for implicit TLS
	smtp://localhost?to=ADDRESS            mail through the mail server of each control-plane node
	https://HOST/PATH                      a signed JSON webhook
	chat+https://HOST/PATH                 an incoming webhook of Mattermost or Slack
	ntfy://ntfy.sh/TOPIC                   ntfy; with a token: ntfy://:TOKEN@HOST/TOPIC
	heartbeat+https://HOST/PATH            called each minute while nothing is critical`
}

func (c *notifyAdd) Run(ctx context.Context, a *app, api *client.Client) (err error) {
	url := c.URL
	switch {
	case (c.URL == "") == (c.URLFile == ""):
		return usage("give either a URL or --url-file").next("`tarn notify add --help` shows the forms of URL")
	case c.URL == "-":
		url, err = a.ReadSecret("-")
	case c.URLFile != "":
		url, err = a.ReadSecret(c.URLFile)
	}
	if err != nil {
		return err
	}
	answer, err := api.Notify.AddReceiver(ctx, &tarnv1.AddReceiverRequest{Url: url, Name: c.Name})
	if err != nil {
		return err
	}
	if a.Output != "table" && !a.Quiet {
		return a.PrintMachine(a.stdout, answer)
	}
	r := answer.GetReceiver()
	a.PrintResult(r.GetName(), "receiver %s added: %s; `tarn notify test %[1]s` tries it", r.GetName(), r.GetDestination())
	if secret := answer.GetSigningSecret(); secret != "" && !a.Quiet {
		fmt.Fprintln(a.stdout, "signing secret, shown only once:", secret)
	}
	return nil
}

type notifyList struct{}

func (c *notifyList) Run(ctx context.Context, a *app, api *client.Client) error {
	answer, err := api.Notify.ListReceivers(ctx, &tarnv1.ListReceiversRequest{})
	if err != nil {
		return err
	}
	return receiverView.printList(a, a.stdout, answer.GetReceivers())
}

type notifyTest struct {
	Names []string `arg:"" optional:"" name:"name" help:"Names of the receivers. Defaults to all."`
}

// Run tries every receiver, also after one has failed.
func (c *notifyTest) Run(ctx context.Context, a *app, api *client.Client) error {
	names, err := receiverNames(ctx, api, c.Names)
	if err != nil {
		return err
	}
	failed := 0
	for _, name := range names {
		switch _, err := api.Notify.TestReceiver(ctx, &tarnv1.ReceiverRequest{Name: name}); {
		case err == nil:
			a.PrintResult(name, "receiver %s has accepted the test", name)
		case command.ExitCode(err) == exitRefused:
			fmt.Fprintln(a.stderr, command.Printable(command.ErrorText(err)))
			failed++
		default:
			return err
		}
	}
	if failed > 0 {
		return fail(exitFailure, "%s of %d failed", command.Plural(failed, "receiver"), len(names)).
			next("to correct a URL, run `tarn notify delete NAME` and add it again")
	}
	return nil
}

type notifyDelete struct {
	Names []string `arg:"" name:"name" help:"Names of the receivers."`
}

func (c *notifyDelete) Run(ctx context.Context, a *app, api *client.Client) error {
	names, err := receiverNames(ctx, api, c.Names)
	if err != nil {
		return err
	}
	for _, name := range names {
		if _, err := api.Notify.DeleteReceiver(ctx, &tarnv1.ReceiverRequest{Name: name}); err != nil {
			return err
		}
		a.PrintResult(name, "receiver %s deleted", name)
	}
	return nil
}

// receiverNames returns the given names, or those of all receivers if none is given. It fails unless
// each of them exists.
func receiverNames(ctx context.Context, api *client.Client, given []string) (names []string, err error) {
	list, err := api.Notify.ListReceivers(ctx, &tarnv1.ListReceiversRequest{})
	if err != nil {
		return nil, err
	}
	for _, r := range list.GetReceivers() {
		if len(given) == 0 || slices.Contains(given, r.GetName()) {
			names = append(names, r.GetName())
		}
	}
	for _, name := range given {
		if !slices.Contains(names, name) {
			return nil, fail(exitNotFound, "there is no receiver %q", name).next("`tarn notify list` shows the names")
		}
	}
	if len(names) == 0 {
		return nil, fail(exitNotFound, "the cluster has no receiver").next("`tarn notify add --help` shows how to add one")
	}
	return names, nil
}
