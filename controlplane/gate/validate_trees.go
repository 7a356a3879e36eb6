package gate

import (
	"maps"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	tarnv1 "tarn/proto/tarn/v1"
)

// Limits of a tree's patterns, and of the datasets that one survey may add.
const (
	maxPatterns = 100
	maxFound    = 200
	// maxContainerBytes is twice the limit of agents.
	maxContainerBytes = 128 << 10
)

// datasetOrRoot is dataset, but also accepts a whole pool as the root of a tree.
func (c *checker) datasetOrRoot(field, v string, isTree bool) {
	if isTree && v != "" && !strings.Contains(v, "/") {
		v += "/any"
	}
	c.dataset(field, v)
}

func (c *checker) optionalRoot(field, v string, isTree bool) {
	if v != "" {
		c.datasetOrRoot(field, v, isTree)
	}
}

func (c *checker) patterns(field string, all []string) {
	if len(all) > maxPatterns {
		c.fail(field, "has %d patterns, %d are allowed: exclude the other datasets with `zfs set tarn:exclude=on`", len(all), maxPatterns)
		return
	}
	for _, pattern := range all {
		if _, err := path.Match(pattern, ""); err != nil || pattern == "" || len(pattern) > 255 {
			c.fail(field, "has %.80q, which is no pattern such as tank/home/*/cache", pattern)
		}
	}
}

// survey checks the parts of an agent's survey that enter the state.
func (c *checker) survey(m *tarnv1.TreeSurvey) {
	if m == nil {
		return
	}
	names := slices.Collect(maps.Values(m.GetRenamed()))
	for _, d := range m.GetFound() {
		if names = append(names, d.GetName()); d.GetPath() != "" && !isMountpoint(d.GetPath()) {
			c.fail("replicas.tree", "has a mountpoint that is no clean absolute path")
		}
	}
	if proto.Size(&tarnv1.Tree{Containers: m.GetContainers()}) > maxContainerBytes {
		c.fail("replicas.tree", "has parent datasets of more than %d bytes", maxContainerBytes)
	}
	if len(m.GetFound()) > maxFound || slices.ContainsFunc(names, func(name string) bool { return len(name) > 255 || !isMountpoint("/"+name) }) {
		c.fail("replicas.tree", "has too many datasets, or one without a relative name")
	}
}
