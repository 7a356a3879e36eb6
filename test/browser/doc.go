// Package browser uses the web pages of a local cluster with headless Chromium. Its test runs only
// with TARN_E2E=1, and also takes the screenshots: see `make test-browser` and `make screenshot`.
package browser
