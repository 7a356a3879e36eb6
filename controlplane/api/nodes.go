package api

import (
	"context"
	"strings"

	"connectrpc.com/connect"

	"tarn/controlplane/client"
)

// tellNodes names all control-plane nodes to callers that ask. Only the leader does: another node
// may have an old list.
func (c *core) tellNodes(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		res, err := next(ctx, req)
		if err == nil && req.Header().Get(client.NodesHeader) != "" && c.Cluster.IsLeader() {
			servers, _ := c.Cluster.Servers() // without a list the caller keeps what it knows
			var all []string
			for _, s := range servers {
				all = append(all, s.Addr)
			}
			res.Header().Set(client.NodesHeader, strings.Join(all, " "))
		}
		return res, err
	}
}
