package browser

import (
	"bytes"
	"context"
	"fmt"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
)

// patience bounds each wait. It only matters when the test fails.
const patience = 3 * time.Minute

// tab is the one tab of a headless Chromium.
type tab struct {
	t   *testing.T
	ctx context.Context
}

// newTab starts Chromium. The test fails if a page throws an exception or breaks its content security
// policy.
func newTab(t *testing.T) *tab {
	program, _ := exec.LookPath("chromium")
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(program), chromedp.DisableGPU, chromedp.StartTimeout(patience),
		chromedp.IgnoreCertErrors, // the cluster has its own authority
		chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true), chromedp.Flag("no-proxy-server", true),
		chromedp.Flag("hide-scrollbars", true), chromedp.Flag("disable-lcd-text", true),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.*"))
	if os.Geteuid() == 0 {
		options = append(options, chromedp.NoSandbox)
	}
	ctx, stop := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(stop)
	ctx, closeTab := chromedp.NewContext(ctx)
	b := &tab{t, ctx}
	b.do(chromedp.EmulateViewport(1280, 800))
	messages := chromedp.Console(ctx)
	var listening sync.WaitGroup
	listening.Go(func() {
		for m, err := range messages {
			if err != nil {
				return
			}
			if m.Type == chromedp.ConsoleException || strings.Contains(m.Text, "Content Security Policy") {
				t.Errorf("the browser says of %s: %s", m.URL, m.Text)
			}
		}
	})
	t.Cleanup(func() { closeTab(); listening.Wait() })
	return b
}

func (b *tab) do(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	if err := chromedp.Do(b.ctx, steps...); err != nil {
		b.t.Fatal(err)
	}
}

func (b *tab) open(address string) {
	b.t.Helper()
	b.do(chromedp.Navigate(address))
}

// await waits until a JavaScript expression is true. It never loads the page again.
func (b *tab) await(format string, args ...any) {
	b.t.Helper()
	expression := fmt.Sprintf(format, args...)
	ctx, cancel := context.WithTimeout(b.ctx, patience)
	defer cancel()
	for tick := time.Tick(100 * time.Millisecond); ctx.Err() == nil; <-tick {
		// An error means that an element is missing, or that the next page is loading.
		if met, err := chromedp.Run(ctx, chromedp.Evaluate[bool](`document.readyState === "complete" && !!(`+expression+`)`)); err == nil && met {
			return
		}
	}
	text, _ := chromedp.Run(b.ctx, chromedp.Evaluate[string](`location.href + "\n" + document.body.innerText`))
	b.t.Fatalf("never true: %s\n%s", expression, text)
}

// sees waits until the element with the selector shows each of the texts.
func (b *tab) sees(selector string, texts ...string) {
	b.t.Helper()
	all := fmt.Sprintf("document.querySelector(%q).checkVisibility()", selector)
	for _, text := range texts {
		all += fmt.Sprintf(" && document.querySelector(%q).innerText.includes(%q)", selector, text)
	}
	b.await("%s", all)
}

// lacks waits until no element matches the selector.
func (b *tab) lacks(selector string) {
	b.t.Helper()
	b.await("!document.querySelector(%q)", selector)
}

// press activates a link or button with the keyboard, and waits for the next page. It takes the first
// element that matches the selector and contains the text.
func (b *tab) press(selector, text string) {
	b.t.Helper()
	b.await(`(e => (window.left = true, e.focus(), document.activeElement === e))([...document.querySelectorAll(%q)].find(e => e.innerText.includes(%q)))`, selector, text)
	b.do(chromedp.KeyEvent("\r"))
	b.await("!window.left")
}

func (b *tab) fill(selector, text string) {
	b.t.Helper()
	b.await("document.querySelector(%q).value = %q", selector, text)
}

// preview waits for the preview of an action, which shows each of the texts. A preview does not refresh
// itself, so it is loaded again while it has no button, as when a replica is late on a busy machine.
func (b *tab) preview(texts ...string) {
	b.t.Helper()
	b.await(`document.querySelector("#confirm") || (window.left ||= (location.replace(location.href), true), false)`)
	b.sees("main", texts...)
}

// confirm fills a field of a preview, ticks its box if it has one, and sends it. Like a person, it tries
// again if the state has changed since the preview.
func (b *tab) confirm(field, text string) {
	b.t.Helper()
	for range 5 {
		b.preview()
		b.await(`(form => (form.elements[%q].value = %q, form.elements.attest?.click(), true))(document.querySelector("main form"))`, field, text)
		b.press("#confirm", "")
		if refused, err := chromedp.Run(b.ctx, chromedp.Evaluate[bool](`!document.querySelector("main[hx-get]")`)); err == nil && !refused {
			return
		}
	}
	b.lacks("#refusal, #error")
}

func (b *tab) logIn(address, token string) {
	b.t.Helper()
	b.open(address)
	b.fill("#token", token)
	b.press("button", "Log in")
}

func (b *tab) appearance(scheme string, width, height int64) {
	b.t.Helper()
	b.do(chromedp.EmulateViewport(width, height))
	features := []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}
	if _, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: features}); err != nil {
		b.t.Fatal(err)
	}
	b.await("innerWidth === %d", width)
}

// look checks that the page fits a phone. With -shots it also saves it in both themes and widths.
func (b *tab) look(name string) {
	b.t.Helper()
	for _, width := range []int64{390, 1280} {
		b.appearance("light", width, 700)
		b.await("document.documentElement.scrollWidth <= innerWidth")
		for _, scheme := range []string{"dark", "light"} {
			if *shots != "" {
				b.appearance(scheme, width, 700)
				b.save(filepath.Join(*shots, fmt.Sprintf("%s-%s-%d.png", name, scheme, width)), chromedp.FullScreenshot(100))
			}
		}
	}
}

func (b *tab) save(path string, shot chromedp.Action[[]byte]) {
	b.t.Helper()
	data, err := chromedp.Run(b.ctx, shot)
	if err == nil {
		err = os.WriteFile(path, data, 0o644)
	}
	if err != nil {
		b.t.Fatal(err)
	}
}

// saveSmall saves the top of the page with its 256 most frequent colours, which halves the file.
func (b *tab) saveSmall(path string) {
	b.t.Helper()
	b.save(path, func(ctx context.Context, t *chromedp.Target) ([]byte, error) {
		data, err := chromedp.CaptureScreenshot()(ctx, t)
		if err != nil {
			return nil, err
		}
		full, err := png.Decode(bytes.NewReader(data))
		if err != nil {
			return nil, err
		}
		counts, size := map[color.Color]int{}, full.Bounds()
		for i := range size.Dx() * size.Dy() {
			counts[full.At(i%size.Dx(), i/size.Dx())]++
		}
		colours := slices.SortedFunc(maps.Keys(counts), func(a, b color.Color) int { return counts[b] - counts[a] })
		small := image.NewPaletted(size, colours[:min(len(colours), 256)])
		draw.Draw(small, size, full, image.Point{}, draw.Src)
		var out bytes.Buffer
		err = png.Encode(&out, small)
		return out.Bytes(), err
	})
}
