package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"tarn/cmd/tarn/local"
	"tarn/controlplane/client"
	"tarn/controlplane/workflow"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// localAPI gives the commands of package local access to the API client.
type localAPI struct{ *app }

// Client implements local.API.
func (l localAPI) Client() (*client.Client, error) { return l.client() }

// CheckClientConfig implements local.API.
func (localAPI) CheckClientConfig(path string) error {
	_, err := LoadClientConfig(path)
	return err
}

// Status implements local.API.
func (l localAPI) Status(ctx context.Context) (*tarnv1.ClusterStatus, error) {
	return (&statusCmd{}).fetchStatus(ctx, l.api)
}

// EnsureDefaultShareType implements local.API.
func (l localAPI) EnsureDefaultShareType(ctx context.Context) (*tarnv1.ShareType, error) {
	return workflow.EnsureShareType(ctx, l.api, local.DefaultShareType)
}

// AwaitReady implements local.API.
func (l localAPI) AwaitReady(ctx context.Context, name string, timeout time.Duration, missing func(context.Context) string) error {
	return l.await(ctx, waitFlags{Timeout: timeout}, name, func(ctx context.Context) (progress, error) {
		text := missing(ctx)
		return progress{done: text == "", text: cmp.Or(text, "ready"), fraction: -1}, nil
	})
}

// stuckAfter is how long a copy may go without a transfer before CatchUp gives up on it.
const stuckAfter = time.Minute

// CatchUp implements local.API.
func (l localAPI) CatchUp(ctx context.Context, host, pool string) error {
	if _, err := l.client(); err != nil {
		return err
	}
	all, err := l.replicas(ctx, &tarnv1.ListReplicasRequest{AllProjects: true, Host: host})
	var left []string
	for _, r := range slices.DeleteFunc(all, func(r *tarnv1.Replica) bool {
		return r.GetPool() != pool || r.GetStatus() == tarnv1.Status_STATUS_DELETING
	}) {
		if s, _ := l.api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: r.GetShareId()}); s.GetMemberName() != "" {
			continue // it goes with its group
		}
		if _, refused := l.api.Replicas.ResyncReplica(ctx, &tarnv1.GetRequest{Id: r.GetId()}); refused != nil {
			err = cmp.Or(err, refused)
		} else {
			left = append(left, r.GetId())
		}
	}
	if len(left) == 0 {
		return cmp.Or(err, errors.New("the cluster has no copy on it"))
	}
	return cmp.Or(l.awaitCopies(ctx, host, pool, left), err)
}

// awaitCopies waits until replicas on a pool are in sync, for as long as data arrive on that pool.
func (l localAPI) awaitCopies(ctx context.Context, host, pool string, left []string) error {
	moved, waited := time.Now(), ""
	return l.await(ctx, waitFlags{Timeout: math.MaxInt64}, "pool "+pool, func(ctx context.Context) (p progress, _ error) {
		for ; len(left) > 0; left = left[1:] {
			r, err := l.api.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: left[0]})
			if p = syncProgress(progress{done: true, text: l.replicaName(ctx, left[0])}, r); err == nil && p.done {
				continue
			}
			receiving, _ := l.replicas(ctx, &tarnv1.ListReplicasRequest{AllProjects: true, Host: host, Receiving: true})
			if slices.ContainsFunc(receiving, func(r *tarnv1.Replica) bool { return r.GetPool() == pool && r.GetObserved().GetError() == nil }) || p.text != waited {
				moved, waited = time.Now(), p.text
			}
			if err == nil && time.Since(moved) > stuckAfter {
				err = fmt.Errorf("%s: %s", p.text, cmp.Or(display.ReplicaError(r), "nothing arrives"))
			}
			return p, err
		}
		return progress{done: true, text: "is up to date"}, nil
	})
}

// NextStep implements local.API.
func (l localAPI) NextStep(err error) string { return l.nextStep(err) }
