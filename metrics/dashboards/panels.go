package dashboards

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/grafana/grafana-foundation-sdk/go/cog"
	"github.com/grafana/grafana-foundation-sdk/go/common"
	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
	"github.com/grafana/grafana-foundation-sdk/go/prometheus"
	"github.com/grafana/grafana-foundation-sdk/go/stat"
	"github.com/grafana/grafana-foundation-sdk/go/table"
	"github.com/grafana/grafana-foundation-sdk/go/timeseries"
)

type panel interface {
	builder(id uint32) cog.Builder[dashboard.Panel]
}

func query(n int, expr string) *prometheus.DataqueryBuilder {
	return prometheus.NewDataqueryBuilder().Datasource(source()).RefId(string(rune('A' + n))).Expr(inCluster(expr))
}

// maxLines is the most lines in one graph.
const maxLines = 20

// graph draws time series. link is the label that leads to another dashboard.
type graph struct {
	title, help, unit, link string
	width                   uint32
	// lowest means that low values are the bad ones.
	lowest bool
	lines  []lines
}

// lines is a query. One whose legend names no label has a single series.
type lines struct{ expr, legend string }

func (g graph) builder(id uint32) cog.Builder[dashboard.Panel] {
	b := timeseries.NewPanelBuilder().Id(id).Title(g.title).Description(g.help).Datasource(source()).Unit(g.unit).Span(cmp.Or(g.width, 8)).Height(8).
		Legend(common.NewVizLegendOptionsBuilder().ShowLegend(true).DisplayMode(common.LegendDisplayModeList).Placement(common.LegendPlacementBottom)).
		Tooltip(common.NewVizTooltipOptionsBuilder().Mode(common.TooltipDisplayModeMulti).Sort(common.SortOrderDescending)).
		DataLinks(dataLinks("__field.labels", g.link))
	for i, l := range g.lines {
		if strings.Contains(l.legend, "{{") {
			l.expr = g.worst(l.expr)
		}
		b.WithTarget(query(i, l.expr).LegendFormat(l.legend).Range())
	}
	return b
}

// worst keeps the series with the worst values of the whole time range. A plain topk chooses anew at each step, and so
// draws any number of lines.
func (g graph) worst(expr string) string {
	choose, over := "topk", "max_over_time"
	if g.lowest {
		choose, over = "bottomk", "min_over_time"
	}
	return fmt.Sprintf("(%s) and %s(%d, %s((%[1]s)[$__range:$__interval] @ end()))", expr, choose, maxLines/len(g.lines), over)
}

// colours are those of a negative or missing value, of 0, and of 1 or more.
type colours [3]string

var (
	zeroIsGood = colours{"orange", "green", "red"}
	zeroIsBad  = colours{"orange", "red", "green"}
	neutral    = colours{"orange", "text", "text"}
)

// figure shows one present value, or its legend if it has one.
type figure struct {
	title, help, unit, link, expr, legend string
	width                                 uint32
	colours                               colours
	// words stand for values.
	words map[string]string
}

func (f figure) builder(id uint32) cog.Builder[dashboard.Panel] {
	c, words := cmp.Or(f.colours, neutral), map[string]dashboard.ValueMappingResult{}
	for value, word := range f.words {
		words[value] = dashboard.ValueMappingResult{Text: &word}
	}
	steps := []dashboard.Threshold{{Color: c[0]}, {Color: c[1], Value: new(0.0)}, {Color: c[2], Value: new(1.0)}}
	if f.legend != "" { // Grafana shows no noValue in place of a legend
		f.expr += fmt.Sprintf(` or on () label_replace(vector(-1), %q, "unknown", "", "")`, strings.Trim(f.legend, "{}"))
	}
	b := stat.NewPanelBuilder().Id(id).Title(f.title).Description(f.help).Datasource(source()).Unit(f.unit).Span(cmp.Or(f.width, 4)).Height(4).NoValue("unknown").
		Thresholds(dashboard.NewThresholdsConfigBuilder().Mode(dashboard.ThresholdsModeAbsolute).Steps(steps)).
		Mappings([]dashboard.ValueMapping{{ValueMap: &dashboard.ValueMap{Type: dashboard.MappingTypeValueToText, Options: words}}}).
		ReduceOptions(common.NewReduceDataOptionsBuilder().Calcs([]string{"lastNotNull"})).GraphMode(common.BigValueGraphModeNone).Orientation(common.VizOrientationAuto).
		DataLinks(dataLinks("__field.labels", f.link)).WithTarget(query(0, f.expr).LegendFormat(f.legend).Instant())
	if f.legend != "" {
		b.TextMode(common.BigValueTextModeName)
	}
	return b
}

// list is a table with a row for each series. Labels that are no columns are hidden, and still serve the links.
type list struct {
	title, help, unit, expr string
	width                   uint32
	columns                 []column
	links                   []string
	// ofLeader means that only a leader knows the rows. Without one, a row says so.
	ofLeader bool
	// sortBy is the label that orders the rows.
	sortBy string
}

// noLeader has a series while the chosen cluster has no leader.
const noLeader = `absent(tarn_raft_is_leader == 1)`

// cellColours are the colours of some words in tables.
var cellColours = map[string]string{
	"critical": "red", "error": "red", zoneDown: "red", "warning": "orange", zoneHurt: "orange", unknownRow: "orange", zoneUp: "green",
}

const unknownRow = "unknown: no leader"

// column shows a label, or with "Value" the value.
type column struct{ label, heading string }

func (l list) builder(id uint32) cog.Builder[dashboard.Panel] {
	if l.ofLeader { // max drops the label that absent adds
		l.expr += fmt.Sprintf(` or label_replace(NaN * max(%s), %q, %q, "", "")`, noLeader, l.columns[0].label, unknownRow)
	}
	b := table.NewPanelBuilder().Id(id).Title(l.title).Description(l.help).Datasource(source()).Span(l.width).Height(8).Mappings(cellMappings()).
		CellOptions(common.TableCellOptions{TableColorTextCellOptions: common.NewTableColorTextCellOptions()}).
		Thresholds(dashboard.NewThresholdsConfigBuilder().Mode(dashboard.ThresholdsModeAbsolute).Steps([]dashboard.Threshold{{Color: "text"}})).
		DataLinks(dataLinks("__data.fields", l.links...)).WithTarget(query(0, l.expr).Format(prometheus.PromQueryFormatTable).Instant()).
		OverrideByName("Value", []dashboard.DynamicConfigValue{{Id: "unit", Value: cmp.Or(l.unit, "none")}})
	order := map[string]int{}
	for i, c := range l.columns {
		order[c.label] = i
		b.OverrideByName(c.label, []dashboard.DynamicConfigValue{{Id: "displayName", Value: c.heading}})
	}
	for _, label := range []string{"Time", "Value", "share", "replica"} {
		if _, shown := order[label]; !shown { // newer versions of Grafana have the second name
			b.OverrideByName(label, []dashboard.DynamicConfigValue{{Id: "custom.hidden", Value: true}, {Id: "custom.hideFrom.viz", Value: true}})
		}
	}
	if l.sortBy != "" {
		b.WithTransformation(dashboard.DataTransformerConfig{Id: "sortBy", Options: map[string]any{"sort": []any{map[string]any{"field": l.sortBy}}}})
	}
	return b.WithTransformation(dashboard.DataTransformerConfig{Id: "organize", Options: map[string]any{"indexByName": order}})
}

func cellMappings() []dashboard.ValueMapping {
	words := map[string]dashboard.ValueMappingResult{}
	for word, colour := range cellColours {
		words[word] = dashboard.ValueMappingResult{Color: &colour}
	}
	unknown := dashboard.DashboardSpecialValueMapOptions{Match: dashboard.SpecialValueMatchNaN, Result: dashboard.ValueMappingResult{Text: new("?")}}
	return []dashboard.ValueMapping{
		{ValueMap: &dashboard.ValueMap{Type: dashboard.MappingTypeValueToText, Options: words}},
		{SpecialValueMap: &dashboard.SpecialValueMap{Type: dashboard.MappingTypeSpecialValue, Options: unknown}},
	}
}

// behind is the table of the copies that are behind, among those that the matchers select.
func behind(matchers string, links ...string) list {
	return list{
		title: "Copies that are behind", help: "The 100 largest lags. tarn replica show gives the same reason.", unit: "s", width: 24, links: links, ofLeader: true,
		expr:    `topk(100, max by (share, replica, share_name, project, host, zone, reason) (tarn_replica_behind_seconds{` + matchers + `}))`,
		columns: []column{{"share_name", "Share"}, {"host", "Copy's host"}, {"zone", "Zone"}, {"Value", "Lag"}, {"reason", "Reason"}, {"project", "Project"}},
	}
}

// named adds the labels of names to series that have the label id. Where those are unknown, the first has the id. A series
// has its last names all the time, or it would become a second line.
func named(expr, id string, labels ...string) string {
	names := fmt.Sprintf(`%s:tarn_names:info @ end() or on (%[1]s) last_over_time(%[1]s:tarn_names:info[$__range] @ end())`, id)
	return fmt.Sprintf(`(%s) * on (%s) group_left (%s) topk by (%[2]s) (1, %[5]s) or on (%[2]s) label_join(1 * (%[1]s), %[4]q, "", %[2]q)`,
		expr, id, strings.Join(labels, ", "), labels[0], names)
}

func ofReplicas(expr string) lines {
	return lines{named(expr, "replica", "ref", "host", "share", "project"), "{{ref}} {{host}} {{project}}"}
}

func ofShares(expr string) lines {
	return lines{named(expr, "share", "share_name", "project"), "{{share_name}} {{project}}"}
}

func ofProcesses(expr, legend string) lines {
	return lines{named(expr, "instance", "host"), strings.TrimSpace("{{host}} " + legend)}
}
