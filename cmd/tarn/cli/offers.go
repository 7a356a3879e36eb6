package cli

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/cmd/tarn/command"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

// printOffers says which datasets continue from those that root on an off-site host has offered. plan may be nil.
func printOffers(w io.Writer, place string, plan *tarnv1.OfferPlan) {
	host, continued := hostpool.Host(place), plan.GetContinued()
	if why := plan.GetUnknown(); why != "" {
		fmt.Fprintf(w, "  it is not known whether %s has a copy to continue from: %s\n", host, command.Printable(why))
	}
	if len(continued) > 0 {
		var pairs []string
		for _, name := range slices.Sorted(maps.Keys(continued)) {
			pairs = append(pairs, name+" from "+continued[name])
		}
		fmt.Fprintf(w, "  continued on %s, with only the changes: %s\n", host, command.SomeOf(pairs))
		fmt.Fprintf(w, "  the snapshots that are there stay until root on %s gives them up\n", host)
	}
	if names := plan.GetSentAgain(); len(names) > 0 {
		fmt.Fprintf(w, "  sent whole, since no offer has a snapshot in common and the same encryption: %s\n", command.SomeOf(names))
	}
	if names := plan.GetUnused(); len(names) > 0 {
		fmt.Fprintf(w, "  offered there, and left as they are: %s\n", command.SomeOf(names))
	}
}

// printOffersOfShare is printOffers for a share that exists. Errors are left to the request that makes the copy.
func (a *app) printOffersOfShare(ctx context.Context, shareID, place string) {
	if h, _ := a.api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: hostpool.Host(place)}); h.GetOffsite() {
		req := &tarnv1.ManageReplicaPreviewRequest{ShareId: shareID, OnlyHost: place, MaxWait: durationpb.New(planPatience)}
		p, _ := a.api.Replicas.ManageReplicaPreview(ctx, req)
		printOffers(a.stderr, place, p.GetOffers())
	}
}

// printReach warns that a copy on an ordinary host can be deleted from home, unlike one that was pulled.
func printReach(w io.Writer, req *tarnv1.ReplicateDatasetRequest) {
	if host := hostpool.Host(req.GetToHost()); host != req.GetFromHost() {
		fmt.Fprintf(w, "  from now on root on %s, and each operator, can delete that copy with its history\n", req.GetFromHost())
		fmt.Fprintf(w, "  if it was pulled to prevent that, make %s an off-site host instead: `tarn runbook pulled copy`\n", host)
	}
}
