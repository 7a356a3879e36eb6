// Package reserved explains the reservations that a host reports for a pool.
package reserved
