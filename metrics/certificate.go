package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// CertificateDates returns the expiry and renewal times of the process's certificate, and the expiry
// time of the authority that signed it.
type CertificateDates func() (ends, renewal, authority time.Time)

// RegisterCertificate registers gauges for the times that dates returns at each scrape.
func RegisterCertificate(reg prometheus.Registerer, dates CertificateDates) {
	register(reg, func(to scrape) {
		ends, renewal, authority := dates()
		to.gauge("tarn_certificate_expiry_timestamp_seconds", "When this process's certificate expires.", float64(ends.Unix()))
		to.gauge("tarn_certificate_renewal_timestamp_seconds", "When this process's certificate is due for renewal.", float64(renewal.Unix()))
		to.gauge("tarn_certificate_authority_expiry_timestamp_seconds", "When the authority that signed this process's certificate expires.",
			float64(authority.Unix()))
	})
}
