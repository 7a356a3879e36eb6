package cli

import (
	"context"
	"slices"
	"strings"

	"tarn/controlplane/client"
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
		{"RESOURCE", func(m *tarnv1.UserMessage) string { return m.GetResourceType() + " " + m.GetResourceId() }},
		{"ACTION", (*tarnv1.UserMessage).GetActionId},
		{"DETAIL", (*tarnv1.UserMessage).GetDetailId},
		{"MESSAGE", sentence((*tarnv1.UserMessage).GetUserMessage)},
	},
	detail: []column[*tarnv1.UserMessage]{
		{"ID", (*tarnv1.UserMessage).GetId},
		{"Created", func(m *tarnv1.UserMessage) string { return stampText(m.GetCreatedAt()) }},
		{"Expires", func(m *tarnv1.UserMessage) string { return stampText(m.GetExpiresAt()) }},
		{"Level", (*tarnv1.UserMessage).GetMessageLevel},
		{"Resource", func(m *tarnv1.UserMessage) string { return m.GetResourceType() + " " + m.GetResourceId() }},
		{"Action", (*tarnv1.UserMessage).GetActionId},
		{"Detail", (*tarnv1.UserMessage).GetDetailId},
		{"Request", (*tarnv1.UserMessage).GetRequestId},
		{"Message", sentence((*tarnv1.UserMessage).GetUserMessage)},
	},
}

type messageList struct {
	pageFlags
	watchFlags
	Resource     string `aliases:"resource-id" help:"List only messages about the resource with this id."`
	ResourceType string `help:"List only messages about this type of resource: SHARE, SHARE_REPLICA, SHARE_SNAPSHOT or ACCESS_RULE."`
}

func (c *messageList) Run(ctx context.Context, a *app, api *client.Client) error {
	kinds := []string{"", "SHARE", "SHARE_REPLICA", "SHARE_SNAPSHOT", "ACCESS_RULE"}
	if c.ResourceType = strings.ToUpper(c.ResourceType); !slices.Contains(kinds, c.ResourceType) {
		return usage("--resource-type: %q is not one of %s", c.ResourceType, strings.Join(kinds[1:], ", "))
	}
	req := &tarnv1.ListMessagesRequest{
		Limit: c.pageSize(), Consistency: c.consistency(), AllProjects: c.All,
		ResourceId: c.Resource, ResourceType: c.ResourceType,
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
