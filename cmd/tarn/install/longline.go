package install

import (
	"context"
	"fmt"
	"io/fs"
	"math/bits"
	"net"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"
)

const (
	// longLine is the round trip from which TCP's default settings slow streams down.
	longLine = 20 * time.Millisecond
	// wantedRate is the speed in bytes per second for which the buffers of one connection should suffice.
	wantedRate = 160 << 20
)

// CheckLines names the settings of TCP that slow down the streams between this host and its farthest peer.
// listen is the address of the agent's streams.
func CheckLines(ctx context.Context, listen string) []Finding {
	_, port, _ := net.SplitHostPort(listen)
	sockets, _ := output(ctx, toolTime, "ss", "-Htin", "state", "established", fmt.Sprintf("( sport = :%s or dport = :%[1]s )", port)) // without ss there is no note
	return tuneLine(longestTrip(sockets), os.DirFS("/proc/sys/net/ipv4"))
}

var minRTT = regexp.MustCompile(`\bminrtt:([0-9.]+)`)

// longestTrip returns the longest round trip, without queues, of the connections that ss(8) has listed.
func longestTrip(sockets string) (longest time.Duration) {
	for _, match := range minRTT.FindAllStringSubmatch(sockets, -1) {
		trip, _ := time.ParseDuration(match[1] + "ms") // 0 is never the longest
		longest = max(longest, trip)
	}
	return longest
}

// tuneLine compares the settings in the directory ipv4 with those that a round trip needs.
func tuneLine(trip time.Duration, ipv4 fs.FS) []Finding {
	if trip < longLine {
		return nil
	}
	var settings []string
	window := uint64(1) << bits.Len64(uint64(wantedRate*trip.Seconds()))
	for i, name := range []string{"tcp_wmem", "tcp_rmem"} { // about half of a receive buffer is window
		text, _ := fs.ReadFile(ipv4, name) // an unreadable setting is left alone
		if f := strings.Fields(string(text)); len(f) == 3 {
			if most, err := strconv.ParseUint(f[2], 10, 64); err == nil && most < window<<i {
				settings = append(settings, fmt.Sprintf("'net.ipv4.%s=%s %s %d'", name, f[0], f[1], window<<i))
			}
		}
	}
	if text, _ := fs.ReadFile(ipv4, "tcp_slow_start_after_idle"); strings.TrimSpace(string(text)) == "1" {
		settings = append(settings, "net.ipv4.tcp_slow_start_after_idle=0")
	}
	if len(settings) == 0 {
		return []Finding{Fine("network", "TCP's settings suit a round trip of %s", trip.Round(time.Millisecond))}
	}
	return []Finding{Wrong("network", "sysctl "+strings.Join(settings, " ")+" >>/etc/sysctl.d/60-tarn.conf",
		"a peer is a round trip of %s away, and TCP's settings slow the streams down; change them on both hosts", trip.Round(time.Millisecond)).note()}
}
