package cli

import (
	"context"
	"fmt"
	"net/url"

	"github.com/google/uuid"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

type prometheusCmd struct {
	TokenFile string `help:"Path of Prometheus' token on its machine. The authority's certificate is expected in FILE.ca.pem." default:"/etc/prometheus/tarn.token" placeholder:"FILE"`
	Cluster   string `help:"Value of the label cluster, by which alerts and dashboards tell clusters apart: give each another. By default the cluster's id, or the last eight characters of a UUID." placeholder:"NAME"`
}

const scrapeHeader = `# Create the token and the certificate, and let Prometheus read them:
#   tarn user create prometheus --role reader --for-project %s --ttl 8760h --token-file %s
scrape_configs:
  - job_name: %q
    honor_labels: true
    http_sd_configs:
`

// scrapeSource is repeated for each node, so that discovery survives the loss of any. Prometheus merges
// equal targets of a job. Prometheus 2.42 does not apply the default type, Bearer, to a discovery.
const scrapeSource = `      - url: %q
        authorization: {type: Bearer, credentials_file: %q}
        tls_config: {ca_file: %q}
`

func (c *prometheusCmd) Run(ctx context.Context, a *app, api *client.Client) error {
	answer, err := api.Monitoring.ListScrapeTargets(ctx, &tarnv1.ListScrapeTargetsRequest{})
	if err != nil {
		return err
	}
	if a.Output != "table" {
		return a.PrintMachine(a.stdout, answer)
	}
	name, err := c.clusterName(ctx, api)
	if err != nil {
		return err
	}
	fmt.Fprintf(a.stdout, scrapeHeader, client.MonitoringProject, shellWord(c.TokenFile), "tarn-"+name)
	for _, node := range answer.GetNodeAddresses() {
		fmt.Fprintf(a.stdout, scrapeSource, "https://"+node+client.DiscoveryPath+"?cluster="+url.QueryEscape(name), c.TokenFile, c.TokenFile+".ca.pem")
	}
	for _, t := range answer.GetTargets() {
		if t.GetRemedy() != "" {
			a.Warn("Prometheus cannot scrape a process: " + t.GetRemedy())
		}
	}
	return nil
}

func (c *prometheusCmd) clusterName(ctx context.Context, api *client.Client) (string, error) {
	if c.Cluster != "" {
		return c.Cluster, nil
	}
	status, err := api.Operator.GetStatus(ctx, &tarnv1.GetStatusRequest{Consistency: tarnv1.Consistency_CONSISTENCY_STALE})
	id := status.GetClusterId()
	if uuid.Validate(id) == nil {
		id = id[len(id)-8:]
	}
	return id, err
}
