package zfs

import (
	"fmt"
	"strings"
)

// StreamFlags are the zfs send options that must be consistent across the streams of one replica. They
// are negotiated at the first full stream and kept for the replica's life: changing them between
// increments loses data on old versions and is refused by new ones. The zero value is the plain stream
// that every version reads.
type StreamFlags struct {
	Raw         bool // -w: encrypted blocks as they are; the receiver never sees the key
	LargeBlocks bool // -L: blocks above 128 KiB are not split
	Compressed  bool // -c: blocks stay compressed
	Embedded    bool // -e: tiny blocks inside their pointers; never with encryption
}

// StreamFlags returns the flags that the engine can send and receive.
func (c Capabilities) StreamFlags() StreamFlags {
	return StreamFlags{Raw: c.Raw, LargeBlocks: c.LargeBlocks, Compressed: c.Compressed, Embedded: c.EmbeddedData}
}

// NegotiateFlags chooses the flags of a new replica from those that both ends support
// (Capabilities.StreamFlags). encrypted is true if the source dataset is encrypted. Such a dataset is
// only ever sent raw, because otherwise the target would store its data in clear.
func NegotiateFlags(source, target StreamFlags, encrypted bool) (StreamFlags, error) {
	if encrypted {
		if !source.Raw || !target.Raw {
			return StreamFlags{}, fmt.Errorf("%w: the dataset is encrypted and both hosts must send and receive raw streams (OpenZFS 0.8 and a pool with feature@encryption); the source can do %s, the target %s",
				ErrUnsupported, source, target)
		}
		return StreamFlags{Raw: true}, nil // implies the others
	}
	return StreamFlags{
		LargeBlocks: source.LargeBlocks && target.LargeBlocks,
		Compressed:  source.Compressed && target.Compressed,
		// The target dataset may inherit encryption from its parent, and then rejects embedded blocks.
		Embedded: source.Embedded && target.Embedded && !source.Raw && !target.Raw,
	}, nil
}

// Within reports whether every flag set in f is also set in can.
func (f StreamFlags) Within(can StreamFlags) bool {
	return (!f.Raw || can.Raw) && (!f.LargeBlocks || can.LargeBlocks) && (!f.Compressed || can.Compressed) && (!f.Embedded || can.Embedded)
}

// String returns the form that is stored in a dataset's user property: "plain", or words joined by
// "+", such as "compressed+large-blocks".
func (f StreamFlags) String() string {
	var words []string
	for _, w := range f.words() {
		if *w.flag {
			words = append(words, w.word)
		}
	}
	if len(words) == 0 {
		return "plain"
	}
	return strings.Join(words, "+")
}

type flagWord struct {
	flag      *bool
	word      string
	tokenName string // in a resume token
	option    string // of zfs send
}

func (f *StreamFlags) words() []flagWord {
	return []flagWord{
		{&f.Compressed, "compressed", "compressok", "-c"},
		{&f.Embedded, "embedded", "embedok", "-e"},
		{&f.LargeBlocks, "large-blocks", "largeblockok", "-L"},
		{&f.Raw, "raw", "rawok", "-w"},
	}
}

// set turns on the flag that a resume token names.
func (f *StreamFlags) set(tokenName string) {
	for _, w := range f.words() {
		if w.tokenName == tokenName {
			*w.flag = true
		}
	}
}

// options returns the flags as options of zfs send.
func (f StreamFlags) options() []string {
	var list []string
	for _, w := range f.words() {
		if *w.flag {
			list = append(list, w.option)
		}
	}
	return list
}

// ParseStreamFlags parses the output of String. Reordered or repeated words are errors, so that equal
// flags always have equal strings.
func ParseStreamFlags(s string) (StreamFlags, error) {
	var f StreamFlags
	for word := range strings.SplitSeq(s, "+") {
		for _, w := range f.words() {
			if w.word == word {
				*w.flag = true
			}
		}
	}
	if f.String() != s {
		return StreamFlags{}, fmt.Errorf("%w: stream flags %.100q", ErrInvalid, s)
	}
	return f, nil
}
