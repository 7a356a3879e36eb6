package manila

import (
	"context"
	"net/http"

	tarnv1 "tarn/proto/tarn/v1"
)

func limitRoutes() []route {
	return []route{
		{"GET limits", since(0), showLimits},
		{"GET extensions", span{}, func(_ context.Context, c *call) (reply, error) { return replyMany[any](c, "extensions", nil, nil, nil) }},
	}
}

var absoluteLimits = func() (v view[quotas]) {
	for _, k := range quotaKeys {
		if k.total == "" {
			continue
		}
		v = append(v,
			field[quotas]{name: "maxTotal" + k.total, span: since(k.totalSince), of: func(_ *call, q quotas) any { return q.GetQuotas()[k.name].GetLimit() }},
			field[quotas]{name: "total" + k.total + "Used", span: since(k.totalSince), of: func(_ *call, q quotas) any { return q.GetQuotas()[k.name].GetInUse() }})
	}
	return v
}()

func showLimits(ctx context.Context, c *call) (reply, error) {
	q, err := c.api.quotas.GetQuota(ctx, &tarnv1.GetQuotaRequest{})
	if err != nil {
		return reply{}, err
	}
	b := absoluteLimits.append([]byte(`{"limits":{"rate":[],"absolute":`), c, q)
	return reply{http.StatusOK, append(b, "}}"...)}, nil
}
