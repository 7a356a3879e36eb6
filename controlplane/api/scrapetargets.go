package api

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"connectrpc.com/connect"

	"tarn/controlplane/consensus"
	"tarn/internal/config"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

const (
	nodeJob  = "tarn-controlplane"
	agentJob = "tarn-agent"
	// askTarget is how long another node may take to name its admin listener.
	askTarget = 2 * time.Second
)

// ListScrapeTargets implements tarnv1connect.MonitoringServiceHandler, on any node: monitoring matters
// most while no node leads.
func (s *monitoring) ListScrapeTargets(ctx context.Context, _ *tarnv1.ListScrapeTargetsRequest) (*tarnv1.ListScrapeTargetsResponse, error) {
	servers, err := s.Cluster.Servers()
	if err != nil {
		return nil, err
	}
	out := &tarnv1.ListScrapeTargetsResponse{Targets: make([]*tarnv1.ScrapeTarget, len(servers))}
	var asking sync.WaitGroup
	for i, server := range servers {
		out.NodeAddresses = append(out.NodeAddresses, server.Addr)
		asking.Go(func() { out.Targets[i] = s.nodeTarget(ctx, server) })
	}
	asking.Wait()
	for h := range s.State.View().Hosts() {
		if h.GetOffsite() {
			continue
		}
		target := scrapeTarget(agentJob, h.GetName(), h.GetAddress(), h.GetCapabilities()[config.AdminCapability])
		target.AvailabilityZone = h.GetAvailabilityZone()
		out.Targets = append(out.Targets, target)
	}
	return out, nil
}

// GetScrapeTarget implements tarnv1connect.MonitoringServiceHandler, on any node.
func (s *monitoring) GetScrapeTarget(context.Context, *tarnv1.GetScrapeTargetRequest) (*tarnv1.ScrapeTarget, error) {
	return s.ownTarget(), nil
}

func (s *monitoring) ownTarget() *tarnv1.ScrapeTarget {
	return scrapeTarget(nodeJob, s.NodeName, s.Advertise, s.AdminListen)
}

// nodeTarget asks a node for its admin listener. A silent node keeps its last answer, so that
// Prometheus shows the same target as down.
func (s *monitoring) nodeTarget(ctx context.Context, server consensus.Server) *tarnv1.ScrapeTarget {
	if server.ID == s.NodeID {
		return s.ownTarget()
	}
	if s.Nodes != nil {
		ctx, cancel := context.WithTimeout(ctx, askTarget)
		defer cancel()
		node := tarnv1connect.NewMonitoringServiceClient(&http.Client{Transport: s.Nodes}, "https://"+server.Addr, connect.WithReadMaxBytes(maxRequest))
		if target, err := node.GetScrapeTarget(ctx, &tarnv1.GetScrapeTargetRequest{}); err == nil {
			s.nodeTargets.Store(server.ID, target)
		}
	}
	if last, known := s.nodeTargets.Load(server.ID); known {
		return last.(*tarnv1.ScrapeTarget)
	}
	target := scrapeTarget(nodeJob, server.ID, server.Addr, "")
	target.Remedy = fmt.Sprintf("node %s does not answer, so its admin listener is unknown: start it", server.ID)
	return target
}

// scrapeTarget returns the target of a process with the given advertised address and admin.listen,
// which is empty if the process has not reported it.
//
// An unreachable listener gets port 0, so that Prometheus alerts. Leaving it out would hide it, and with
// its loopback address Prometheus would scrape a process of its own machine instead.
func scrapeTarget(job, name, advertised, listen string) *tarnv1.ScrapeTarget {
	machine, _, _ := net.SplitHostPort(advertised)
	target := &tarnv1.ScrapeTarget{Job: job, Name: name, Address: net.JoinHostPort(machine, "0")}
	file, unit := "agent.toml", "tarn-agent"
	if job == nodeJob {
		file, unit = "controlplane.toml", "tarn-controlplane"
	}
	set := func(address string) string {
		return fmt.Sprintf("set listen = %q under [admin] in its %s, and restart %s", address, file, unit)
	}
	switch host, port, err := net.SplitHostPort(listen); {
	case err != nil:
		target.Remedy = name + " has not reported its admin listener: run `tarn doctor` there"
	case port == "0" || port == "":
		target.Remedy = name + " serves its metrics on a random port: " + set("0.0.0.0:PORT")
	case host == "" || net.ParseIP(host).IsUnspecified():
		target.Address = net.JoinHostPort(machine, port)
	case isLoopback(host) && !isLoopback(machine): // otherwise the whole cluster is on one machine
		target.Remedy = name + " serves its metrics on loopback only: " + set("0.0.0.0:"+port)
	default:
		target.Address = listen
	}
	return target
}

func isLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }
