package gate

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tarn/controlplane/client"
	"tarn/proto/tarn/v1/tarnv1connect"
)

func agentsRequest(ctx context.Context, procedure string, size int) *http.Request {
	return httptest.NewRequestWithContext(withCaller(ctx, Caller{Grant: agent}), http.MethodPost, procedure, strings.NewReader(strings.Repeat("x", size)))
}

func TestOnlyLongReportsWaitForLongOnesAndAbandonedOnesAreDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var served atomic.Int32
		slow := make(chan struct{})
		q := newReportQueue(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			served.Add(1)
			if body, _ := io.ReadAll(r.Body); len(body) == shortReport+1 {
				<-slow
			}
		}), func() bool { return true })
		patience, giveUp := context.WithCancel(t.Context())
		for range cap(q.long) + 100 {
			go q.ServeHTTP(httptest.NewRecorder(), agentsRequest(patience, tarnv1connect.AgentServiceReportProcedure, shortReport+1))
		}
		synctest.Wait()
		q.ServeHTTP(httptest.NewRecorder(), agentsRequest(t.Context(), tarnv1connect.AgentServiceReportProcedure, shortReport))
		q.ServeHTTP(httptest.NewRecorder(), agentsRequest(t.Context(), tarnv1connect.AgentServiceRenewLeaseProcedure, 10*shortReport))
		giveUp()
		synctest.Wait()
		close(slow)
		synctest.Wait()
		if want := cap(q.long) + 2; int(served.Load()) != want {
			t.Errorf("%d calls were served, want %d", served.Load(), want)
		}
	})
}

func TestAgeOfAReportCountsItsAttemptsAndItsWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var age time.Duration
		q := newReportQueue(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { age = ReportAge(r.Context()) }), func() bool { return true })
		for range cap(q.short) {
			q.short <- struct{}{}
		}
		time.AfterFunc(2*time.Second, func() { <-q.short })
		r := agentsRequest(t.Context(), tarnv1connect.AgentServiceReportProcedure, 1)
		r.Header.Set(client.AgeHeader, "3s")
		if q.ServeHTTP(httptest.NewRecorder(), r); age != 5*time.Second {
			t.Errorf("its age is %s", age)
		}
	})
}
