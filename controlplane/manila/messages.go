package manila

import (
	"context"
	"net/http"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

func messageRoutes() []route {
	return []route{
		{"GET messages", since(37), listMessages},
		{"GET messages/*", since(37), showMessage},
		{"DELETE messages/*", since(37), deleteMessage},
	}
}

type message = *tarnv1.UserMessage

var messageDetail = view[message]{
	{name: "id", of: func(_ *call, m message) any { return m.GetId() }},
	{name: "project_id", of: func(_ *call, m message) any { return m.GetProjectId() }},
	{name: "action_id", of: func(_ *call, m message) any { return m.GetActionId() }},
	{name: "detail_id", of: func(_ *call, m message) any { return m.GetDetailId() }},
	{name: "message_level", of: func(_ *call, m message) any { return m.GetMessageLevel() }},
	{name: "created_at", of: func(_ *call, m message) any { return m.GetCreatedAt() }},
	{name: "expires_at", of: func(_ *call, m message) any { return m.GetExpiresAt() }},
	{name: "request_id", of: func(_ *call, m message) any { return orNull(m.GetRequestId()) }},
	{name: "links", of: func(c *call, m message) any { return c.links("messages", m.GetId()) }},
	{name: "resource_type", of: func(_ *call, m message) any { return m.GetResourceType() }},
	{name: "resource_id", of: func(_ *call, m message) any { return m.GetResourceId() }},
	{name: "user_message", of: func(_ *call, m message) any { return m.GetUserMessage() }},
}

func listMessages(ctx context.Context, c *call) (reply, error) {
	order, err := messageDetail.order(c)
	if err != nil {
		return reply{}, err
	}
	from, until, err := c.period()
	if err != nil {
		return reply{}, err
	}
	excluded := messageDetail.excludes(c, "request_id", "resource_type", "resource_id", "action_id", "detail_id", "message_level")
	l := listing[message]{
		next: func(limit int32, token string) ([]message, string, int32, error) {
			page, err := c.api.messages.ListMessages(ctx, &tarnv1.ListMessagesRequest{AllProjects: c.who.AllProjects, Limit: limit, PageToken: token})
			return page.GetMessages(), page.GetNextPageToken(), 0, err
		},
		keep: func(m message) bool {
			return !excluded(m) && within(m.GetCreatedAt().AsTime(), from, until)
		},
		less: order,
	}
	if c.wantsNewest() {
		l.newest = func(limit int32) ([]message, int32, error) {
			page, err := c.api.messages.ListMessages(ctx, &tarnv1.ListMessagesRequest{AllProjects: c.who.AllProjects, Limit: limit, NewestFirst: true})
			return page.GetMessages(), page.GetTotal(), err
		}
	}
	return messageDetail.list(c, "messages", "messages_links", l)
}

// period parses the query parameters created_since and created_before. An absent one yields the zero
// time.
func (c *call) period() (from, until time.Time, err error) {
	for key, to := range map[string]*time.Time{"created_since": &from, "created_before": &until} {
		text := c.query.Get(key)
		if text == "" || c.version < 52 {
			continue
		}
		for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05", time.DateTime, time.DateOnly} {
			if *to, err = time.Parse(layout, text); err == nil {
				break
			}
		}
		if err != nil {
			return from, until, refuse(http.StatusBadRequest, "Invalid value specified for the query key: %s", key)
		}
	}
	return from, until, nil
}

func within(at, from, until time.Time) bool {
	return !at.Before(from) && (until.IsZero() || !at.After(until))
}

func showMessage(ctx context.Context, c *call) (reply, error) {
	m, err := c.api.messages.GetMessage(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	return replyOne(c, http.StatusOK, "message", messageDetail, m, err)
}

func deleteMessage(ctx context.Context, c *call) (reply, error) {
	_, err := c.api.messages.DeleteMessage(ctx, &tarnv1.GetRequest{Id: c.vars[0]})
	return reply{code: http.StatusNoContent}, err
}
