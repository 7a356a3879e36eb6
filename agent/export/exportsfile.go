package export

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"tarn/internal/mounts"
)

// parseExports reads a file in the format of exports(5). A line that names no absolute path gives no entry. It is the
// rest of the entry before it, whose backslash has failed.
func parseExports(file, text string) (all []ForeignEntry) {
	var words []string
	number, first, previous := 0, 1, 0
	lines := strings.Count(strings.TrimSuffix(text, "\n"), "\n") + 1
	for line := range strings.Lines(text + "\n\n") { // the last line may be continued, too
		number++
		more, continued := splitWords(strings.TrimRight(line, "\r\n"))
		if words = append(words, more...); continued {
			continue
		}
		if len(words) > 0 && strings.HasPrefix(words[0], "/") {
			previous = len(all)
			all = append(all, entriesOfLine(ForeignEntry{Path: path.Clean(words[0]), File: file, Line: first}, words[1:])...)
		}
		for i := previous; i < len(all) && len(words) > 0; i++ {
			all[i].LastLine = min(number, lines)
		}
		words, first = nil, number+1
	}
	return all
}

// splitWords returns the words of a line without its comment, and whether a backslash continues it.
func splitWords(line string) (words []string, continued bool) {
	line, continued = strings.CutSuffix(line, `\`)
	var word strings.Builder
	quoted := false
	for _, c := range []byte(line + " ") {
		switch {
		case c == '"':
			quoted = !quoted
		case c == '#' && word.Len() == 0 && !quoted:
			return words, false
		case quoted || c != ' ' && c != '\t':
			word.WriteByte(c)
		case word.Len() > 0:
			words = append(words, mounts.Unescape(word.String()))
			word.Reset()
		}
	}
	return words, continued
}

// entriesOfLine returns an entry for each client. Options without a client, and a line without any, are for all clients.
func entriesOfLine(e ForeignEntry, words []string) (all []ForeignEntry) {
	var defaults []string
	for _, word := range words {
		if options, isDefault := strings.CutPrefix(word, "-"); isDefault {
			defaults = append(defaults, strings.Split(options, ",")...)
			continue
		}
		client, options, _ := strings.Cut(strings.TrimSuffix(word, ")"), "(")
		e.Client, e.Options = cmp.Or(client, "*"), slices.Concat(defaults, strings.Split(options, ","))
		all = append(all, e)
	}
	if len(all) == 0 {
		e.Client, e.Options = "*", defaults
		return []ForeignEntry{e}
	}
	return all
}

// PlainLines returns, by mountpoint, the line for /etc/exports that gives the clients of each export in a table the same
// access without tarn.
func PlainLines(table string, anyPort bool) (map[string]string, error) {
	exports, err := readTable(table)
	lines := map[string]string{}
	for _, e := range exports {
		entries, unfit := kernelEntries(e, anyPort, "mountpoint", asAddresses)
		words := []string{escapeSpaces(e.Mountpoint)}
		for _, entry := range entries {
			options := slices.DeleteFunc(entry.want, func(o string) bool { return strings.HasPrefix(o, "fsid=") || o == "secure" || o == "no_all_squash" })
			words = append(words, entry.client+"("+strings.Join(options, ",")+")")
		}
		if err = cmp.Or(err, unfit); len(entries) > 0 {
			lines[e.Mountpoint] = strings.Join(words, " ")
		}
	}
	return lines, err
}
