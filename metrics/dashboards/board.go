// Package dashboards defines tarn's Grafana dashboards. Its test writes them as JSON; no program imports it.
package dashboards

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/grafana/grafana-foundation-sdk/go/cog"
	"github.com/grafana/grafana-foundation-sdk/go/common"
	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
)

//go:generate go test . -update

func boards() []board { return []board{fleet(), share(), host()} }

// board is one dashboard. The others link to it under its name.
type board struct {
	file, uid, title, name string
	pickers                []*dashboard.QueryVariableBuilder
	rows                   []row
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
		WithVariable(dashboard.NewDatasourceVariableBuilder("datasource").Label("Data source").Type("prometheus"))
	for _, p := range b.pickers {
		out.WithVariable(p)
	}
	for _, other := range boards() {
		if other.uid != b.uid {
			out.Link(inSight{link(other.name, "/d/"+other.uid+"?${datasource:queryparam}").Icon("dashboard").KeepTime(true)})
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
	text, err := json.MarshalIndent(built, "", " ")
	return append(text, '\n'), err
}

func picker(name, label, query string) *dashboard.QueryVariableBuilder {
	return dashboard.NewQueryVariableBuilder(name).Label(label).Datasource(source()).Query(dashboard.StringOrMap{String: &query}).Definition(query).
		Refresh(dashboard.VariableRefreshOnTimeRangeChanged).Sort(dashboard.VariableSortAlphabeticalAsc)
}

// sharePicker shows names, and has ids as its values. A share without a name shows its id.
func sharePicker() *dashboard.QueryVariableBuilder {
	return picker("share", "Share", `query_result(label_replace(label_replace(max by (share, name) (tarn_share_info), "title", "$1", "share", "(.+)"), "title", "$1", "name", "(.+)"))`).
		Regex(`/title="(?<text>[^"]+)|share="(?<value>[^"]+)/g`)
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
			all = append(all, inSight{link("Open the "+kind, fmt.Sprintf("/d/tarn-%s?var-%[1]s=${%s.%s}&${datasource:queryparam}&${__url_time_range}", kind, from, label))})
		}
	}
	return all
}
