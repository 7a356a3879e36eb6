package manila

import (
	"context"
	"net/http"
	"strings"
)

// absentRoutes are for what tarn has none of: clients find empty lists, and the reason when they
// want to create something.
func absentRoutes() (all []route) {
	for _, collection := range []string{"share-networks", "security-services", "share-servers"} {
		key := strings.ReplaceAll(collection, "-", "_")
		empty := func(context.Context, *call) (reply, error) {
			return reply{http.StatusOK, []byte(`{"` + key + `":[]}`)}, nil
		}
		all = append(all,
			route{"GET " + collection, span{}, empty},
			route{"GET " + collection + "/detail", span{}, empty},
			route{"POST " + collection, span{}, func(context.Context, *call) (reply, error) {
				return reply{}, refuse(http.StatusForbidden, "Policy doesn't allow this to be performed: %s.", noNetworks)
			}},
		)
	}
	unknown := func(_ context.Context, c *call) (reply, error) {
		return reply{}, refuse(http.StatusNotFound, "Share network %s could not be found: %s.", c.vars[0], noNetworks)
	}
	return append(all, route{"GET share-networks/*/subnets", since(51), unknown}, route{"POST share-networks/*/subnets", since(51), unknown})
}
