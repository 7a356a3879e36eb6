package cli

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

type messageCmd struct {
	List   messageList   `cmd:"" help:"List messages, newest last."`
	Show   messageShow   `cmd:"" help:"Show one message."`
	Delete messageDelete `cmd:"" help:"Delete messages."`
}

var messageView = view[*tarnv1.UserMessage]{
	id: (*tarnv1.UserMessage).GetId,
	list: []column[*tarnv1.UserMessage]{
		{"ID", (*tarnv1.UserMessage).GetId},
		{"CREATED", func(m *tarnv1.UserMessage) string { return stampText(m.GetCreatedAt()) }},
		{"RESOURCE", subjectText},
		{"MESSAGE", sentence((*tarnv1.UserMessage).GetUserMessage)},
	},
	detail: []column[*tarnv1.UserMessage]{
		{"ID", (*tarnv1.UserMessage).GetId},
		{"Created", func(m *tarnv1.UserMessage) string { return stampText(m.GetCreatedAt()) }},
		{"Expires", func(m *tarnv1.UserMessage) string { return stampText(m.GetExpiresAt()) }},
		{"Level", (*tarnv1.UserMessage).GetMessageLevel},
		{"Resource", subjectText},
		{"Request", (*tarnv1.UserMessage).GetRequestId},
		{"Message", sentence((*tarnv1.UserMessage).GetUserMessage)},
	},
}

// subjectText names the resource of a message, as in "replica ID".
func subjectText(m *tarnv1.UserMessage) string {
	return display.Words(strings.ToLower(strings.TrimPrefix(m.GetResourceType(), "SHARE_"))) + " " + m.GetResourceId()
}

// resourceID returns the id of the share, replica or snapshot that ref names. Any id is taken as it is.
func (a *app) resourceID(ctx context.Context, ref string) (string, error) {
	if _, isID := asID(ref); isID || ref == "" {
		return ref, nil
	}
	s, r, err := a.shareOrReplica(ctx, ref)
	if command.ExitCode(err) != exitNotFound {
		return cmp.Or(r.GetId(), s.GetId()), err
	}
	if id, noSnapshot := a.snapshotID(ctx, ref); noSnapshot == nil {
		return id, nil
	}
	return "", err
}

type messageList struct {
	pageFlags
	watchFlags
	Resource     string `aliases:"resource-id" help:"List only messages about this share, replica or snapshot, or about the resource with this id."`
	ResourceType string `help:"List only messages about this type of resource: SHARE, SHARE_REPLICA, SHARE_SNAPSHOT or ACCESS_RULE."`
}

func (c *messageList) Run(ctx context.Context, a *app, api *client.Client) error {
	kinds := []string{"", "SHARE", "SHARE_REPLICA", "SHARE_SNAPSHOT", "ACCESS_RULE"}
	if c.ResourceType = strings.ToUpper(c.ResourceType); !slices.Contains(kinds, c.ResourceType) {
		return usage("--resource-type: %q is not one of %s", c.ResourceType, strings.Join(kinds[1:], ", "))
	}
	resource, err := a.resourceID(ctx, c.Resource)
	if err != nil {
		return err
	}
	req := &tarnv1.ListMessagesRequest{
		Limit: c.pageSize(), Consistency: c.consistency(), AllProjects: c.All,
		ResourceId: resource, ResourceType: c.ResourceType,
	}
	fetch := paged(c.pageFlags, api.Messages.ListMessages, req, (*tarnv1.ListMessagesResponse).GetMessages)
	return messageView.watchList(ctx, a, c.watchFlags, fetch)
}

type messageShow struct {
	Message string `arg:"" help:"Id of the message."`
}

func (c *messageShow) Run(ctx context.Context, a *app, api *client.Client) error {
	m, err := api.Messages.GetMessage(ctx, &tarnv1.GetRequest{Id: c.Message})
	return messageView.printAnswer(a, m, err)
}

type messageDelete struct {
	Messages []string `arg:"" help:"Ids of the messages."`
}

func (c *messageDelete) Run(ctx context.Context, a *app, api *client.Client) error {
	messages, err := resolveAll(ctx, c.Messages, func(ctx context.Context, id string) (*tarnv1.UserMessage, error) {
		return api.Messages.GetMessage(ctx, &tarnv1.GetRequest{Id: id})
	})
	if err != nil {
		return err
	}
	for _, t := range messages {
		id := t.record.GetId()
		if _, err := api.Messages.DeleteMessage(ctx, &tarnv1.GetRequest{Id: id}); err != nil {
			return err
		}
		a.PrintResult(id, "message %s deleted", id)
	}
	return nil
}
