// Package dashboards defines tarn's Grafana dashboards. Its test writes them as JSON; no program imports it.
package dashboards

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"

	"github.com/grafana/grafana-foundation-sdk/go/cog"
	"github.com/grafana/grafana-foundation-sdk/go/common"
	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
)

//go:generate go test . -update

// oldestSchema is that of Grafana 11.6, which refuses to convert a newer one.
const oldestSchema = 41

func boards() []board { return []board{fleet(), share(), host()} }

// board is one dashboard. The others link to it under its name.
type board struct {
	file, uid, title, name string
	pickers                []*dashboard.QueryVariableBuilder
	// promotions selects the shares whose promotions are marked.
	promotions string
	rows       []row
}

type row struct {
	title  string
	panels []panel
}

func source() common.DataSourceRef {
	return common.DataSourceRef{Type: new("prometheus"), Uid: new("${datasource}")}
}

func (b board) render() ([]byte, error) {
	//lint:ignore SA1019 the second schema needs Grafana 12
	out := dashboard.NewDashboardBuilder(b.title)
	out.Uid(b.uid).Tags([]string{"tarn"}).Refresh("30s").Time("now-1h", "now").Tooltip(dashboard.DashboardCursorSyncCrosshair).
		WithVariable(dashboard.NewDatasourceVariableBuilder("datasource").Label("Data source").Type("prometheus")).
		WithVariable(picker("cluster", "Cluster", `label_values(tarn_process_info, cluster)`)).
		Annotation(promotions(b.promotions))
	for _, p := range b.pickers {
		out.WithVariable(p)
	}
	for _, other := range boards() {
		if other.uid != b.uid {
			out.Link(inSight{link(other.name, "/d/"+other.uid+"?${datasource:queryparam}&${cluster:queryparam}").Icon("dashboard").KeepTime(true)})
		}
	}
	var id uint32
	for _, r := range b.rows {
		id++
		out.WithRow(dashboard.NewRowBuilder(r.title).Id(id))
		for _, p := range r.panels {
			id++
			out.WithPanel(p.builder(id))
		}
	}
	built, err := out.Build()
	if err != nil {
		return nil, err
	}
	built.SchemaVersion = oldestSchema
	built.Annotations.List[0].Placement = nil // as in inSight
	text, err := json.MarshalIndent(built, "", " ")
	return append(text, '\n'), err
}

func picker(name, label, query string) *dashboard.QueryVariableBuilder {
	return dashboard.NewQueryVariableBuilder(name).Label(label).Datasource(source()).Query(dashboard.StringOrMap{String: &query}).Definition(query).
		Refresh(dashboard.VariableRefreshOnTimeRangeChanged).Sort(dashboard.VariableSortAlphabeticalAsc)
}

// sharePicker shows the names of the shares of the time range, and has ids as its values. So a share stays chosen while no
// node leads. One without a name shows its id.
func sharePicker() *dashboard.QueryVariableBuilder {
	query := `max by (cluster, share, name, project) (tarn_share_info or on (cluster, share) last_over_time(tarn_share_info[$__range]))`
	query = `label_replace(label_join(` + query + `, "title", "", "share"), "title", "$1", "name", "(.+)")`
	query = `label_replace(label_join(` + query + `, "title", " (", "title", "project"), "title", "$1)", "title", "(.+)")`
	query = `max by (key, title) (label_join(` + query + `, "key", "/", "cluster", "share"))`
	// Grafana gives each series as {key="CLUSTER/ID", title="web (default)"}, and escapes no quote in it.
	return picker("share", "Share", "query_result("+query+")").Regex(`/^{key="$cluster\/(?<value>[^"\/]+)", ?title="(?<text>.*)"}/`)
}

// promotions marks the graphs where the active replica of a share has moved to another host.
func promotions(matchers string) *dashboard.AnnotationQueryBuilder {
	expr := fmt.Sprintf(`topk(%d, share:tarn_names:info{%s} unless on (share, host) share:tarn_names:info offset $__interval `+
		`and on (share) share:tarn_names:info offset $__interval)`, maxLines, matchers)
	return dashboard.NewAnnotationQueryBuilder().Name("Promotions").Datasource(source()).Enable(true).IconColor("purple").
		Expr(inCluster(expr)).Step("1m").TitleFormat("{{share_name}} is promoted to {{host}}")
}

// selector matches a metric's name with its matchers.
var selector = regexp.MustCompile(`\b((?:\w+:tarn|tarn|process)_[a-z0-9_:]+|ALERTS)(?:\{([^}]*)\})?`)

// inCluster limits an expression to the chosen cluster. The id of one share does that already.
func inCluster(expr string) string {
	return selector.ReplaceAllStringFunc(expr, func(s string) string {
		if strings.Contains(s, `share="$share"`) {
			return s
		}
		m := selector.FindStringSubmatch(s)
		return m[1] + "{" + strings.TrimSuffix(`cluster="$cluster", `+m[2], ", ") + "}"
	})
}

func link(title, url string) *dashboard.DashboardLinkBuilder {
	return dashboard.NewDashboardLinkBuilder(title).Type(dashboard.DashboardLinkTypeLink).Url(url)
}

// inSight builds a link without the SDK's default placement, which hides it in a menu. The builder cannot unset that.
type inSight struct {
	link *dashboard.DashboardLinkBuilder
}

// Build implements cog.Builder.
func (b inSight) Build() (dashboard.DashboardLink, error) {
	built, err := b.link.Build()
	built.Placement = nil
	return built, err
}

// dataLinks returns a link to the dashboard of the share or host in each label. from is Grafana's variable for the labels.
func dataLinks(from string, labels ...string) (all []cog.Builder[dashboard.DashboardLink]) {
	for _, label := range labels {
		if kind := strings.TrimPrefix(label, "primary_"); kind != "" {
			all = append(all, inSight{link("Open the "+kind, fmt.Sprintf("/d/tarn-%s?var-%[1]s=${%s.%s}&${datasource:queryparam}&${cluster:queryparam}&${__url_time_range}", kind, from, label))})
		}
	}
	return all
}
