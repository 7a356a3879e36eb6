package install

import (
	"testing"
	"testing/fstest"
	"time"
)

func TestLongLinesNameTheirSettings(t *testing.T) {
	const sockets = "0 0 10.0.0.1:7410 10.0.0.2:4000\n\t cubic rtt:300.5/2 minrtt:80.2 snd_wnd:65536\n0 0 10.0.0.1:7410 10.0.0.3:4000\n\t cubic minrtt:0.05\n"
	settings := func(wmem, rmem, restart string) fstest.MapFS {
		return fstest.MapFS{
			"tcp_wmem": {Data: []byte("4096\t16384\t" + wmem + "\n")}, "tcp_rmem": {Data: []byte("4096\t131072\t" + rmem + "\n")},
			"tcp_slow_start_after_idle": {Data: []byte(restart + "\n")},
		}
	}
	defaults := settings("4194304", "6291456", "1")
	const want = "sysctl 'net.ipv4.tcp_wmem=4096 16384 16777216' 'net.ipv4.tcp_rmem=4096 131072 33554432' " +
		"net.ipv4.tcp_slow_start_after_idle=0 >>/etc/sysctl.d/60-tarn.conf"
	if got := tuneLine(longestTrip(sockets), defaults); len(got) != 1 || got[0].Level != Note || got[0].Fix != want {
		t.Errorf("with the defaults: %+v", got)
	}
	if got := tuneLine(longestTrip(sockets), settings("16777216", "33554432", "0")); len(got) != 1 || got[0].Level != OK {
		t.Errorf("after that command: %+v", got)
	}
	if got := tuneLine(time.Millisecond, defaults); got != nil {
		t.Errorf("in a local network: %+v", got)
	}
}
