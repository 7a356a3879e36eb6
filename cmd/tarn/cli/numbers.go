package cli

import (
	"cmp"
	"fmt"
	"math"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kong"
)

// gib is a size argument in whole GiB, written as 10, 1G, 1GiB or 2T. As in ZFS, all units are binary.
type gib int64

var sizeText = regexp.MustCompile(`(?i)^([+-]?\d+(?:\.\d+)?) ?(?:([KMGTP])(?:I?B)?)?$`)

// UnmarshalText implements encoding.TextUnmarshaler.
func (g *gib) UnmarshalText(text []byte) error {
	parts := sizeText.FindStringSubmatch(string(text))
	if parts == nil {
		return fmt.Errorf("%q is no size: give whole GiB, as in 10, 500G or 2T", text)
	}
	n, err := strconv.ParseFloat(parts[1], 64)
	unit := strings.Index("KMGTP", strings.ToUpper(cmp.Or(parts[2], "G")))
	size := math.Ldexp(n, 10*(unit-2))
	if err != nil || size != math.Trunc(size) || math.Abs(size) > 1<<53 {
		return fmt.Errorf("%q: a size is a number of whole GiB", text)
	}
	*g = gib(size)
	return nil
}

// decimals makes kong parse integers in base 10: 010 is ten, and 0x10 is an error.
func decimals() kong.Option {
	return kong.OptionFunc(func(k *kong.Kong) error {
		for _, kind := range []reflect.Kind{reflect.Int, reflect.Int32, reflect.Int64, reflect.Uint32, reflect.Uint64} {
			if err := kong.KindMapper(kind, kong.MapperFunc(decodeDecimal)).Apply(k); err != nil {
				return err
			}
		}
		return nil
	})
}

func decodeDecimal(ctx *kong.DecodeContext, target reflect.Value) error {
	var text string
	if err := ctx.Scan.PopValueInto("number", &text); err != nil {
		return err
	}
	if target.CanUint() {
		n, err := strconv.ParseUint(text, 10, target.Type().Bits())
		if err != nil {
			return fmt.Errorf("%q is no whole number from 0", text)
		}
		target.SetUint(n)
		return nil
	}
	n, err := strconv.ParseInt(text, 10, target.Type().Bits())
	if err != nil {
		return fmt.Errorf("%q is no whole number", text)
	}
	target.SetInt(n)
	return nil
}

// decodeDuration parses Go's durations, and also days and weeks.
func decodeDuration(ctx *kong.DecodeContext, target reflect.Value) error {
	var text string
	if err := ctx.Scan.PopValueInto("duration", &text); err != nil {
		return err
	}
	d, err := time.ParseDuration(text)
	if err != nil && text != "" {
		d, err = parseSpan(text)
	}
	if err != nil {
		return fmt.Errorf("%q is no duration: give a number and its unit, as in 90s, 15m, 12h or 30d", text)
	}
	target.SetInt(int64(d))
	return nil
}
