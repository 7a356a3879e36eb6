// Package nearest suggests the known name that is closest to a mistyped one.
package nearest

import (
	"slices"
	"strconv"
	"strings"
)

// Question returns the suffix `; did you mean "name"?` for an error about an unknown word, or "" if no
// known name is similar.
func Question(word string, known []string) string {
	if near := Name(word, known); near != "" {
		return "; did you mean " + strconv.Quote(near) + "?"
	}
	return ""
}

// Name returns the known name that word was most likely meant to be, or "" if none is near.
func Name(word string, known []string) string {
	best, least := "", 1+len(word)/3
	for _, k := range slices.Sorted(slices.Values(known)) {
		if k == word || len(k) > len(word)+least || len(word) > len(k)+least {
			continue
		}
		if d := editDistance(strings.ToLower(word), strings.ToLower(k)); d < least || d == least && best == "" {
			best, least = k, d
		}
	}
	return best
}

// editDistance returns the number of substitutions, insertions, deletions and adjacent transpositions
// needed to turn a into b.
func editDistance(a, b string) int {
	x, y := []rune(a), []rune(b)
	var before, last []int
	row := make([]int, len(y)+1)
	for j := range row {
		row[j] = j
	}
	for i := range x {
		before, last, row = last, row, make([]int, len(y)+1)
		row[0] = i + 1
		for j := range y {
			cost := 1
			if x[i] == y[j] {
				cost = 0
			}
			row[j+1] = min(row[j]+1, last[j+1]+1, last[j]+cost)
			if i > 0 && j > 0 && x[i] == y[j-1] && x[i-1] == y[j] {
				row[j+1] = min(row[j+1], before[j-1]+1)
			}
		}
	}
	return row[len(y)]
}
