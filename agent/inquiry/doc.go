// Package inquiry answers the questions that the leader puts to a host, such as which snapshots retention would remove.
//
// A question comes with the reply to a report, and its answer leaves with a later report. The Queue holds both meanwhile.
// The Examiner finds the answers, and changes nothing on the host.
package inquiry
