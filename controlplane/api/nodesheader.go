package api

import (
	"context"
	"strings"

	"connectrpc.com/connect"

	"tarn/controlplane/client"
)

// addNodesHeader is an interceptor that lists the addresses of all control-plane nodes in a response
// header, if the request asks for them. Only the leader does, because another node's list may be
// stale.
func (c *core) addNodesHeader(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		res, err := next(ctx, req)
		if err == nil && req.Header().Get(client.NodesHeader) != "" && c.Cluster.IsLeader() {
			servers, _ := c.Cluster.Servers() // without a list the caller keeps its old one
			var all []string
			for _, s := range servers {
				all = append(all, s.Addr)
			}
			res.Header().Set(client.NodesHeader, strings.Join(all, " "))
		}
		return res, err
	}
}
