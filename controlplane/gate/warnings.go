package gate

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"connectrpc.com/connect"

	"tarn/controlplane/client"
	"tarn/internal/nearest"
)

// A project exists as soon as a record belongs to it. A project name without records may therefore be
// new or misspelt, and the caller gets a warning.

// warning is the interceptor that adds a warning header if an operator names a project that has no
// records.
type warning struct {
	UnaryOnly
	state State
}

// WrapUnary implements connect.Interceptor.
func (w warning) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		who := From(ctx)
		if !who.IsOperator() {
			return next(ctx, req)
		}
		// Check before the call, which may create the project's first record.
		var warnings []string
		for _, project := range []string{req.Header().Get(projectHeader), projectIn(req.Any())} {
			if text := w.unknown(project); text != "" && !slices.Contains(warnings, text) {
				warnings = append(warnings, text)
			}
		}
		res, err := next(ctx, req)
		if err == nil {
			for _, text := range warnings {
				res.Header().Add(client.WarningHeader, strconv.QuoteToASCII(text))
			}
		}
		return res, err
	}
}

func projectIn(msg any) string {
	if m, ok := msg.(interface{ GetProjectId() string }); ok {
		return m.GetProjectId()
	}
	return ""
}

func (w warning) unknown(project string) string {
	if project == "" || project == DefaultProject || project == ClassDefaults {
		return ""
	}
	v := w.state.View()
	if v.HasProject(project) {
		return ""
	}
	return fmt.Sprintf("nothing is in project %q yet%s", project, nearest.Question(project, append(v.Projects(), DefaultProject)))
}
