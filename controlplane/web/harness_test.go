package web_test

import (
	"html"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"tarn/controlplane/api/apitest"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

// browser keeps cookies and follows redirects, like a real one.
type browser struct {
	t    testing.TB
	http *http.Client
	// root is the address up to the path.
	root string
}

type answer struct {
	*http.Response
	text string
}

func newBrowser(t testing.TB, h *http.Client, root string) *browser {
	h.Jar, _ = cookiejar.New(nil)
	return &browser{t, h, root}
}

func visitor(s *apitest.Server) *browser {
	return newBrowser(s.T, apitest.HTTPClient(s.T, s.AnonymousTLS()), "https://"+s.Addr)
}

func token(s *apitest.Server, op *client.Client, name, role, project string) string {
	s.T.Helper()
	made, err := op.Operator.CreateUser(s.T.Context(), &tarnv1.CreateUserRequest{Name: name, Role: role, ProjectId: project})
	if err != nil {
		s.T.Fatal(err)
	}
	return made.GetToken()
}

func loggedIn(s *apitest.Server, token string) *browser {
	s.T.Helper()
	b := visitor(s)
	b.post("/ui/login", url.Values{"token": {token}}).expect(s.T, http.StatusOK, "Log out")
	return b
}

// do sends a request. header has names and values in turn.
func (b *browser) do(method, path string, form url.Values, header ...string) answer {
	b.t.Helper()
	req, err := http.NewRequestWithContext(b.t.Context(), method, b.root+path, strings.NewReader(form.Encode()))
	if err != nil {
		b.t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	for ; len(header) > 0; header = header[2:] {
		req.Header.Set(header[0], header[1])
	}
	req.Host = req.Header.Get("Host")
	res, err := b.http.Do(req)
	if err != nil {
		b.t.Fatal(err)
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	return answer{res, string(text)}
}

func (b *browser) get(path string, header ...string) answer {
	b.t.Helper()
	return b.do(http.MethodGet, path, nil, header...)
}

func (b *browser) post(path string, form url.Values, header ...string) answer {
	b.t.Helper()
	return b.do(http.MethodPost, path, form, header...)
}

// expect checks the status, and that the page has each text. A text that begins with "!" must be missing.
func (a answer) expect(t testing.TB, status int, texts ...string) answer {
	t.Helper()
	if a.StatusCode != status {
		t.Fatalf("%s: status %d, want %d\n%s", a.Request.URL, a.StatusCode, status, a.text)
	}
	for _, text := range texts {
		if plain, missing := strings.CutPrefix(text, "!"); strings.Contains(a.text, plain) == missing {
			t.Fatalf("%s: want %q in\n%s", a.Request.URL, text, a.text)
		}
	}
	return a
}

var requestField = regexp.MustCompile(`name="request" value="([^"]*)"`)

// confirmed returns the form of a preview, with a reason.
func (a answer) confirmed(t testing.TB, reason string) url.Values {
	t.Helper()
	found := requestField.FindStringSubmatch(a.text)
	if found == nil {
		t.Fatalf("%s has no form:\n%s", a.Request.URL, a.text)
	}
	return url.Values{"request": {html.UnescapeString(found[1])}, "reason": {reason}}
}
