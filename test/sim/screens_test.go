package sim

import (
	"html"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/test/advice"
)

// mainCommands are those that people read most. Each may be refused.
var mainCommands = []string{
	"list", "status", "check", "share list", "share show a", "share show solo", "replica list", "replica show a/s1", "replica show a/s2",
	"snapshot list", "snapshot show monday", "access list a", "history a", "host list", "pool list", "zone list", "events",
	"replica divergent list --all", "share retention a --dry-run", "share create b --size 1", "replica create a --to s2",
	"promote a --dry-run", "host drain s2 --dry-run", "host failover s2 --dry-run", "host replace s2 --to s3 --dry-run",
}

func TestScreensHaveNoInternalWords(t *testing.T) {
	dropRoot(t)
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, cluster{Shape: withWitness, Hosts: 3}, io.Discard)
		w.install()
		defer w.end()
		w.found()
		w.takeAll(`
			0s share a s1 readable manual
			0s allow a 172.16.97.0/24
			0s copy a s2
			0s share solo s2 readable manual
			0s calm
			0s snapshot a monday
			5s wait
		`)
		w.readScreens("promote a --to s2")
		w.takeAll("0s off s2\n40s wait")
		w.readScreens()
		w.readScreens("promote a --force --reason test --attest-host-is-down")
		w.takeAll("0s boot\n1m wait")
		w.readScreens()
		if w.verdict != nil {
			t.Error(w.verdict.text)
		}
	})
}

func (w *world) takeAll(text string) {
	steps, err := parseSteps(text)
	w.must(err)
	for _, s := range steps {
		w.must(w.take(s))
	}
}

// readScreens runs some commands that have to work, and then looks at the main commands and pages.
func (w *world) readScreens(first ...string) {
	check := func(screen, text string) {
		if found := advice.Jargon(text); len(found) > 0 {
			w.t.Errorf("%s shows %q:\n%s", screen, found, text)
		}
	}
	for i, line := range append(first, mainCommands...) {
		code, output := w.tarn(strings.Fields(line)...)
		if check("tarn "+line, output); i < len(first) && code != 0 || output == "" {
			w.t.Errorf("tarn %s ends with %d: %s", line, code, output)
		}
	}
	_, messages := w.tarn("message", "list")
	check("tarn message list", regexp.MustCompile(`(?m)^\S+`).ReplaceAllString(messages, "")) // a message has no name
	share, host := w.oracle.share("a"), "hosts/"+w.machine("s2").host.id
	promote := "shares/" + share.GetId() + "/promote?replica=" + w.oracle.replicaOn(share, w.machine("s1")).GetId()
	browser := w.logIn()
	for _, page := range []string{"", "events", "shares/" + share.GetId(), "shares/" + w.oracle.share("solo").GetId(), promote, host, host + "/drain", host + "/failover"} {
		check("the page /"+page, w.pageText(browser, page))
	}
}

// logIn returns a browser with an operator's session.
func (w *world) logIn() *http.Client {
	user, err := ask(w, w.api.Operator.CreateUser, &tarnv1.CreateUserRequest{Name: "admin" + time.Now().Format("0405"), Role: "operator"})
	w.must(err)
	conf := w.operator.ClientConfig(identity.RoleControl)
	jar, _ := cookiejar.New(nil)
	browser := &http.Client{Jar: jar, Transport: &http.Transport{DialContext: w.desk.dial, TLSClientConfig: conf, DisableKeepAlives: true}}
	res, err := browser.PostForm(w.pageAddress("login"), url.Values{"token": {user.GetToken()}})
	w.must(err)
	w.must(res.Body.Close())
	return browser
}

func (w *world) pageAddress(page string) string {
	return "https://" + addressesOf(w.nodes)[0] + "/ui/" + page
}

// markup matches tags, and the list of capabilities, which extra specs name by their keys.
var markup = regexp.MustCompile(`(?s)<details id="capabilities">.*?</details>|<[^>]*>`)

func (w *world) pageText(browser *http.Client, page string) string {
	res, err := browser.Get(w.pageAddress(page))
	w.must(err)
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if w.must(err); !strings.Contains(string(body), "Log out") {
		w.t.Errorf("the page /%s has no session: %s", page, body)
	}
	return strings.Join(strings.Fields(html.UnescapeString(markup.ReplaceAllString(string(body), " "))), " ")
}
