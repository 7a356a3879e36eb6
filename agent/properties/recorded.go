package properties

import (
	"cmp"
	"maps"
	"net/url"
	"slices"
	"strings"

	"tarn/zfs"
)

// maxRecorded is the longest value of a user property.
const maxRecorded = 8191

// Recorded describes the source of a backup's copy. The copy keeps it in zfs.PropRecorded.
type Recorded struct {
	// Name is the source's full name. KeyRoot and KeyFormat are its encryptionroot and keyformat, or "".
	Name, KeyRoot, KeyFormat string
	// Values are its own values of the properties that copies do not get.
	Values Values
}

// Record returns the value of zfs.PropRecorded for the dataset name, whose properties are own. It leaves out the user
// properties that do not fit.
func Record(name string, own zfs.Properties) string {
	text := url.Values{"name": {name}}.Encode()
	if root := own["encryptionroot"].Value; root != "" && root != "-" {
		text += "&" + url.Values{"key_root": {root}, "key_format": {own[zfs.PropKeyFormat].Value}}.Encode()
	}
	nativeFirst := func(a, b string) int {
		return cmp.Or(strings.Count(a, ":")-strings.Count(b, ":"), strings.Compare(a, b))
	}
	for _, prop := range slices.SortedFunc(maps.Keys(own), nativeFirst) {
		p := own[prop]
		entry := "&" + url.Values{"prop." + prop: {p.Value}}.Encode()
		if (p.Source == zfs.SourceLocal || p.Source == zfs.SourceReceived) && zfs.IsRecorded(prop, p.Value) && len(text)+len(entry) <= maxRecorded {
			text += entry
		}
	}
	return text
}

// ParseRecorded reads the result of Record. A damaged text gives the parts that can be read.
func ParseRecorded(text string) Recorded {
	query, _ := url.ParseQuery(strings.ToValidUTF8(text, ""))
	valid := func(key string) string { return strings.ToValidUTF8(query.Get(key), "?") }
	r := Recorded{Name: valid("name"), KeyRoot: valid("key_root"), KeyFormat: valid("key_format"), Values: Values{}}
	for key := range query {
		if prop, ok := strings.CutPrefix(key, "prop."); ok && zfs.IsRecorded(prop, valid(key)) {
			r.Values[prop] = valid(key)
		}
	}
	return r
}
