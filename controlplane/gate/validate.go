package gate

import (
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

const (
	maxName     = 255
	maxPairs    = 128
	maxPairKey  = 255
	maxPairText = 1023
	maxSizeGiB  = 1 << 20
	MaxPage     = 1000
	maxList     = 10_000
)

// longFields returns the string fields that may be longer than maxName, with their limits in bytes.
func longFields() map[protoreflect.Name]int {
	return map[protoreflect.Name]int{
		"page_token":        2048,
		"lock_reason":       4096,
		"token":             512,
		"url":               2048,
		"policy":            1 << 20,
		"path":              2000,
		"obstacles":         2000,
		"obstacle":          2000,
		"fence_trouble":     2000,
		"paths":             4096,
		"mountpoint":        4096,
		"dataset":           4096,
		"message":           4096,
		"error":             4096,
		"provider_location": 4096,
		"reading":           4096, // commands with a dataset, a mountpoint and a directory each
	}
}

// namingFields returns the fields whose length is counted in characters: names and descriptions that
// people type. All other fields are measured in bytes.
func namingFields() map[protoreflect.Name]bool {
	return map[protoreflect.Name]bool{"name": true, "name_contains": true, "description": true}
}

// proseFields returns the fields that may contain line breaks and tabs.
func proseFields() map[protoreflect.Name]bool {
	return map[protoreflect.Name]bool{"description": true, "message": true, "error": true, "reason": true, "policy": true}
}

// InvalidError lists every field of a request that breaks a rule.
type InvalidError struct{ Violations []*tarnv1.FieldViolation }

// Error implements error.
func (e *InvalidError) Error() string {
	parts := make([]string, len(e.Violations))
	for i, v := range e.Violations {
		parts[i] = v.GetField() + ": " + v.GetRule()
	}
	return strings.Join(parts, "; ")
}

// Invalid returns the error for one field that breaks a rule. The text should state the rule.
func Invalid(field, format string, args ...any) error {
	return &InvalidError{[]*tarnv1.FieldViolation{{Field: field, Rule: fmt.Sprintf(format, args...)}}}
}

// rules holds the validation rule of every request type. Generic checks (lengths, control characters,
// known enum values) apply to every message. A type without an entry is refused, so that a forgotten
// rule is noticed.
type rules struct {
	byType map[protoreflect.FullName]rule
	long   map[protoreflect.Name]int
	naming map[protoreflect.Name]bool
	prose  map[protoreflect.Name]bool
}

type rule func(*checker, proto.Message)

func newRules() rules {
	r := rules{byType: map[protoreflect.FullName]rule{}, long: longFields(), naming: namingFields(), prose: proseFields()}
	addShareRules(r)
	addRecordRules(r)
	addLockRules(r)
	addReceiverRules(r)
	addNetworkRules(r)
	addAgentRules(r)
	addOperatorRules(r)
	addInquiryRules(r)
	addWorkflowRules(r)
	return r
}

// on adds the rule for requests of type M.
func on[M proto.Message](r rules, f func(*checker, M)) {
	var m M
	r.byType[m.ProtoReflect().Descriptor().FullName()] = func(c *checker, msg proto.Message) {
		if typed, ok := msg.(M); ok {
			f(c, typed)
		}
	}
}

// check validates msg. It returns an *InvalidError that lists each violation, or nil.
func (r rules) check(procedure string, msg proto.Message) error {
	f, known := r.byType[msg.ProtoReflect().Descriptor().FullName()]
	if !known {
		return errors.New("no validation rule for " + string(msg.ProtoReflect().Descriptor().FullName()))
	}
	c := &checker{rules: r, procedure: procedure}
	c.message(msg.ProtoReflect())
	f(c, msg)
	if len(c.violations) == 0 {
		return nil
	}
	return &InvalidError{c.violations}
}

// checker collects the violations of one request.
type checker struct {
	rules
	procedure  string
	violations []*tarnv1.FieldViolation
	// at is the path to the value being checked. It is formatted only for a violation, because some
	// requests have thousands of values.
	at []step
}

// step is one element of a path: a field, and an index if the field is a list.
type step struct {
	field protoreflect.Name
	index int // -1 if the field is not a list
}

func (c *checker) path() string {
	var out strings.Builder
	for i, s := range c.at {
		if i > 0 {
			out.WriteByte('.')
		}
		out.WriteString(string(s.field))
		if s.index >= 0 {
			fmt.Fprintf(&out, "[%d]", s.index)
		}
	}
	return out.String()
}

// fail records a violation, unless the field already has one.
func (c *checker) fail(field, format string, args ...any) {
	for _, v := range c.violations {
		if v.GetField() == field {
			return
		}
	}
	c.violations = append(c.violations, &tarnv1.FieldViolation{Field: field, Rule: fmt.Sprintf(format, args...)})
}

// message applies the generic checks to every field of m, recursively.
func (c *checker) message(m protoreflect.Message) {
	if len(c.at) == 0 && len(m.GetUnknown()) > 0 && c.isStrict() {
		c.fail("", "has fields that this version does not know")
	}
	m.Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		last := len(c.at)
		c.at = append(c.at, step{field.Name(), -1})
		switch {
		case field.IsMap():
			c.pairs(field, v.Map())
		case field.IsList():
			if v.List().Len() > maxList && c.isStrict() {
				c.fail(c.path(), "has %d entries, at most %d are allowed", v.List().Len(), maxList)
			}
			for i := range v.List().Len() {
				c.at[last].index = i
				c.value(field, v.List().Get(i))
			}
		default:
			c.value(field, v)
		}
		c.at = c.at[:last]
		// Stop after many violations: more would only cost memory.
		return len(c.violations) < maxPairs
	})
}

// isStrict reports whether unknown fields and overlong lists are errors in this procedure. They are
// for people, who would believe that an ignored field took effect. Machines are upgraded one by one
// and must accept the fields of newer versions.
func (c *checker) isStrict() bool {
	return !strings.HasPrefix(c.procedure, "/"+tarnv1connect.AgentServiceName+"/") &&
		!strings.HasPrefix(c.procedure, "/"+tarnv1connect.OperatorServiceName+"/")
}

func (c *checker) value(field protoreflect.FieldDescriptor, v protoreflect.Value) {
	switch field.Kind() {
	case protoreflect.StringKind:
		if n := utf8.RuneCountInString(v.String()); c.naming[field.Name()] && n > maxName {
			c.fail(c.path(), "has %d characters, at most %d are allowed", n, maxName)
			return
		}
		c.text(v.String(), c.limitOf(field), c.prose[field.Name()])
	case protoreflect.EnumKind:
		if field.Enum().Values().ByNumber(v.Enum()) == nil {
			c.fail(c.path(), "is not one of %s", enumNames(field.Enum()))
		}
	case protoreflect.MessageKind:
		c.nested(v.Message())
	}
}

func (c *checker) limitOf(field protoreflect.FieldDescriptor) int {
	if n, ok := c.long[field.Name()]; ok {
		return n
	}
	if c.naming[field.Name()] {
		return maxName * utf8.UTFMax
	}
	return maxName
}

// nested checks a message within a request. For a Timestamp or Duration it checks only that the value
// is valid.
func (c *checker) nested(m protoreflect.Message) {
	if valid, ok := m.Interface().(interface{ CheckValid() error }); ok {
		if valid.CheckValid() != nil {
			c.fail(c.path(), "is not a valid %s", m.Descriptor().Name())
		}
		return
	}
	c.message(m)
}

func (c *checker) text(s string, limit int, prose bool) {
	if len(s) > limit {
		c.fail(c.path(), "has %d bytes, at most %d are allowed", len(s), limit)
		return
	}
	if strings.ContainsFunc(s, func(r rune) bool { return unicode.IsControl(r) && (!prose || (r != '\n' && r != '\t')) }) {
		c.fail(c.path(), "contains control characters")
	}
}

func (c *checker) pairs(field protoreflect.FieldDescriptor, m protoreflect.Map) {
	if m.Len() > maxPairs {
		c.fail(c.path(), "has %d pairs, at most %d are allowed", m.Len(), maxPairs)
		return
	}
	m.Range(func(k protoreflect.MapKey, v protoreflect.Value) bool {
		if key := k.String(); key == "" || len(key) > maxPairKey {
			c.fail(c.path(), "has a key of %d bytes, 1 to %d are allowed", len(key), maxPairKey)
		} else {
			c.text(key, maxPairKey, false)
		}
		if field.MapValue().Kind() == protoreflect.StringKind {
			c.text(v.String(), maxPairText, false)
		}
		return true
	})
}

func enumNames(e protoreflect.EnumDescriptor) string {
	var names []string
	for i := range e.Values().Len() {
		if v := e.Values().Get(i); v.Number() != 0 {
			names = append(names, string(v.Name()))
		}
	}
	return strings.Join(names, ", ")
}
