package scale

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os/exec"
	"strings"
	"time"

	"tarn/cmd/tarn/dev"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
)

// ask times the questions of people and of Prometheus.
func (f *fleet) ask(leader dev.Node) {
	f.measure("status", leader, f.timeStatus)
	f.measure("overview", leader, func() { f.overview(leader) })
	f.measure("scrape", leader, func() { f.scrape(leader) })
}

// timeStatus times `tarn status`, and its repetition. With another project it cannot be given the notifier's survey.
func (f *fleet) timeStatus() {
	run := func(flags ...string) float64 {
		begun := time.Now()
		f.must(exec.CommandContext(f.b.Context(), *binary, append([]string{"status", "--config", f.ClientConfig()}, flags...)...).Run())
		return time.Since(begun).Seconds()
	}
	f.report(run("--project", "other"), "status-s")
	run()
	f.report(run(), "status-again-s")
}

// overview times the first load of the overview page from the leader.
func (f *fleet) overview(leader dev.Node) {
	user, err := f.api.Operator.CreateUser(f.b.Context(), &tarnv1.CreateUserRequest{Name: "watcher-" + newID(), Role: "operator"})
	f.must(err)
	conf := f.trust.ClientConfig(identity.RoleControl)
	conf.GetClientCertificate = nil
	browser := &http.Client{Transport: &http.Transport{TLSClientConfig: conf}}
	defer browser.CloseIdleConnections()
	browser.Jar, _ = cookiejar.New(nil) // it never fails
	begun := time.Now()
	resp, err := browser.PostForm("https://"+leader.Address()+"/ui/login", url.Values{"token": {user.GetToken()}})
	f.must(err)
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	if f.must(err); !strings.Contains(string(page), fmt.Sprint("of ", *replicas/2)) {
		f.b.Errorf("the overview does not count all shares: %s: %.3000s", resp.Status, page)
	}
	f.report(time.Since(begun).Seconds(), "overview-s")
}

// scrape times the leader's metrics, which it requests as Prometheus does: compressed, and in the format OpenMetrics.
func (f *fleet) scrape(leader dev.Node) {
	req, err := http.NewRequestWithContext(f.b.Context(), http.MethodGet, "http://"+leader.Admin()+"/metrics", nil)
	f.must(err)
	req.Header.Set("Accept", "application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5")
	begun := time.Now()
	resp, err := http.DefaultClient.Do(req)
	f.must(err)
	defer resp.Body.Close()
	series, lines := 0, bufio.NewScanner(resp.Body)
	for lines.Scan() {
		if !bytes.HasPrefix(lines.Bytes(), []byte("#")) {
			series++
		}
	}
	if resp.StatusCode != http.StatusOK || lines.Err() != nil {
		f.b.Errorf("the scrape failed: %s, %v", resp.Status, lines.Err())
	}
	f.report(time.Since(begun).Seconds(), "scrape-s")
	f.report(float64(series), "series")
}
