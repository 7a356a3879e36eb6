package cli

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

type eventsCmd struct {
	Share  string `arg:"" optional:"" help:"Name or id of a share: list only the events of this share and its objects."`
	Follow bool   `short:"f" help:"Keep printing events as they happen. With -o json, each line is one JSON object."`
	All    bool   `name:"all-projects" aliases:"all-tenants" help:"Include all projects; operators only."`
}

var eventView = view[*tarnv1.Event]{
	id: (*tarnv1.Event).GetId,
	list: []column[*tarnv1.Event]{
		{"AT", func(e *tarnv1.Event) string { return stampText(e.GetAt()) }},
		{"RECORD", eventSubject},
		{"NOW", sentence(display.Event)},
	},
}

func eventSubject(e *tarnv1.Event) string {
	if m := e.GetMessage(); m != nil {
		return "message on " + subjectText(m)
	}
	return e.GetType() + " " + cmp.Or(e.GetHost().GetName(), e.GetId())
}

// pollEvents is the timeout of the long poll for new events.
const pollEvents = 30 * time.Second

func (c *eventsCmd) Run(ctx context.Context, a *app, api *client.Client) (err error) {
	req := &tarnv1.ListEventsRequest{AllProjects: c.All}
	if c.Share != "" {
		if req.ShareId, err = a.shareID(ctx, c.Share); err != nil {
			return err
		}
	}
	var all []*tarnv1.Event
	last := map[string]string{}
	for {
		answer, err := api.Messages.ListEvents(ctx, req)
		if err != nil {
			return command.EndOfWatch(ctx, err)
		}
		if answer.GetMissed() {
			fmt.Fprintln(a.stderr, "some events are missing here: the cluster no longer remembers them")
		}
		req.AfterIndex = answer.GetIndex()
		if c.Follow {
			req.MaxWait = durationpb.New(pollEvents)
			if err := a.printEvents(ctx, answer.GetEvents(), last); err != nil {
				return err
			}
			continue
		}
		if all = append(all, answer.GetEvents()...); len(answer.GetEvents()) == 0 {
			return eventView.printList(a, a.stdout, all)
		}
	}
}

// printEvents prints each event as a self-contained line or YAML document. In table format it skips an
// event whose text equals the previous text for the same record; last holds those texts by id.
func (a *app) printEvents(ctx context.Context, list []*tarnv1.Event, last map[string]string) error {
	for _, e := range list {
		text := command.Sentence(display.Event(e))
		switch {
		case a.Quiet:
			fmt.Fprintln(a.stdout, e.GetId())
		case a.Output == "json":
			line, err := command.MarshalProto(e)
			if err != nil {
				return err
			}
			fmt.Fprintf(a.stdout, "%s\n", line)
		case a.Output == "yaml":
			fmt.Fprintln(a.stdout, "---")
			if err := a.PrintMachine(a.stdout, e); err != nil {
				return err
			}
		case last[e.GetId()] != text:
			fmt.Fprintf(a.stdout, "%s  %-8s  %s  %s\n", stampText(e.GetAt()), e.GetType(), a.names().Ref(ctx, e.GetId()), a.named(text))
			last[e.GetId()] = text
		}
	}
	return nil
}
