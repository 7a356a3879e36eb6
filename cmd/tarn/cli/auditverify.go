package cli

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"os"

	"tarn/controlplane/audit"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

// auditVerdict lists the files and cluster records that passed verification.
type auditVerdict struct {
	Files   []*auditedFile  `json:"files,omitempty"`
	Cluster *auditedCluster `json:"cluster,omitempty"` // nil if the cluster was not queried
}

// auditedCluster summarizes the audit records that the cluster stores. First and Last are 0 if there
// are none.
type auditedCluster struct {
	Records int    `json:"records"`
	First   uint64 `json:"first_seq"`
	Last    uint64 `json:"last_seq"`
	Head    string `json:"head"` // hash of the last record, in hex
	// Kept counts the important records that the cluster retains from before First.
	Kept int `json:"kept"`
}

type auditedFile struct {
	Path string `json:"path"`
	audit.Counts
	HeadSeq uint64 `json:"head_seq"` // sequence number of the newest record; 0 if there is none
	// History is the result of comparing the newest record with the cluster's record of the same
	// number.
	History history `json:"history"`

	head *tarnv1.AuditRecord
}

type history string

const (
	historyUnasked history = "not asked"       // --offline
	historySame    history = "same"            // equal to the cluster's records up to HeadSeq
	historyNone    history = "no records"      // the file contains no record of the cluster
	historyGone    history = "not kept so far" // the cluster no longer stores record HeadSeq
)

// Run verifies the hash chains of the files and of the cluster's records, then compares the two.
func (c *auditVerify) Run(ctx context.Context, a *app) error {
	if c.Offline && len(c.File) == 0 {
		return usage("--offline needs --file")
	}
	var v auditVerdict
	err := c.verify(ctx, a, &v)
	switch {
	case a.Quiet:
	case a.Output == "table":
		v.print(a.stdout) // after an error, this prints the part that was verified
	case err == nil:
		return a.PrintMachine(a.stdout, v)
	}
	return err
}

func (c *auditVerify) verify(ctx context.Context, a *app, v *auditVerdict) error {
	for _, path := range c.File {
		f, err := verifyPath(path)
		if err != nil {
			return err
		}
		v.Files = append(v.Files, f)
	}
	if c.Offline {
		return nil
	}
	api, err := a.client()
	if err != nil {
		return err
	}
	records, head, err := auditRecords(ctx, api, &tarnv1.ListAuditRecordsRequest{}, 0)
	if err != nil {
		return err
	}
	if err := audit.VerifyRecords(nil, records); err != nil {
		return fmt.Errorf("the cluster's records: %w", err)
	}
	v.Cluster = clusterRecords(records)
	if v.Cluster.Last < head.GetHeadSeq() {
		return fmt.Errorf("the cluster gave records to %d, its newest is %d", v.Cluster.Last, head.GetHeadSeq())
	}
	if v.Cluster.Kept, err = verifyKept(ctx, api, v.Cluster.First); err != nil {
		return fmt.Errorf("the cluster's older records: %w", err)
	}
	for _, f := range v.Files {
		if err := f.compare(records); err != nil {
			return err
		}
	}
	return nil
}

// verifyKept verifies the records that the cluster retains from before sequence number first, and
// returns their count.
func verifyKept(ctx context.Context, api *client.Client, first uint64) (int, error) {
	req := &tarnv1.ListAuditRecordsRequest{Kept: true, BeforeSeq: first}
	var records []*tarnv1.AuditRecord
	var links []*tarnv1.AuditLink
	for first > 1 {
		page, err := api.Operator.ListAuditRecords(ctx, req)
		if err != nil {
			return 0, err
		}
		if len(page.GetLinks()) == 0 {
			break // No older records are retained.
		}
		records, links = append(records, page.GetRecords()...), append(links, page.GetLinks()...)
		if req.AfterSeq = page.GetNextAfterSeq(); req.GetAfterSeq() == 0 {
			break
		}
	}
	return len(records), audit.VerifyKept(records, links)
}

func clusterRecords(records []*tarnv1.AuditRecord) *auditedCluster {
	if len(records) == 0 {
		return &auditedCluster{}
	}
	last := records[len(records)-1]
	return &auditedCluster{
		Records: len(records), First: records[0].GetSeq(), Last: last.GetSeq(), Head: hex.EncodeToString(last.GetHash()),
	}
}

func verifyPath(path string) (*auditedFile, error) {
	verify := audit.VerifyFile
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		verify = audit.VerifyDir
	}
	end, err := verify(path)
	if err != nil {
		return nil, err
	}
	head := end.Head()
	return &auditedFile{Path: path, Counts: end.Counts(), HeadSeq: head.GetSeq(), History: historyUnasked, head: head}, nil
}

// compare looks up the file's newest record among the cluster's records and sets f.History. The file
// was read first, so a cluster whose log ends before that record has lost records.
func (f *auditedFile) compare(records []*tarnv1.AuditRecord) error {
	if f.head == nil {
		f.History = historyNone
		return nil
	}
	if newest := newestSeq(records); f.HeadSeq > newest {
		return fail(exitFailure, "%s: has record %d, and the cluster's newest is %d: records were taken out, or the cluster was restored from a control-plane backup", f.Path, f.HeadSeq, newest).
			next("after a restore the files of before are a history of their own: verify them with --offline")
	}
	f.History = historyGone
	for _, r := range records {
		if r.GetSeq() != f.HeadSeq {
			continue
		}
		if !bytes.Equal(r.GetHash(), f.head.GetHash()) {
			return fmt.Errorf("%s: record %d is not the cluster's", f.Path, f.HeadSeq)
		}
		f.History = historySame
	}
	return nil
}

func (v auditVerdict) print(w io.Writer) {
	for _, f := range v.Files {
		f.print(w)
	}
	switch c := v.Cluster; {
	case c == nil:
	case c.Records == 0:
		fmt.Fprintln(w, "cluster: no records yet")
	default:
		fmt.Fprintf(w, "cluster: %d records, %d to %d, unbroken; head %s\n", c.Records, c.First, c.Last, c.Head)
		if c.Kept > 0 {
			fmt.Fprintf(w, "cluster: %d older records that are kept because they matter, unbroken\n", c.Kept)
		}
	}
	for _, f := range v.Files {
		switch f.History {
		case historyNone:
			fmt.Fprintf(w, "%s: has no record of the cluster\n", f.Path)
		case historySame:
			fmt.Fprintf(w, "%s: the same history as the cluster's, up to record %d\n", f.Path, f.HeadSeq)
		case historyGone:
			fmt.Fprintf(w, "%s: not compared with the cluster: it does not have record %d any more\n", f.Path, f.HeadSeq)
		}
	}
}

func (f *auditedFile) print(w io.Writer) {
	fmt.Fprintf(w, "%s: %d lines, unbroken: %d records, %d intents, %d refusals\n", f.Path, f.Entries, f.Records, f.Intents, f.Denied)
	if f.First > 1 {
		fmt.Fprintf(w, "%s: begins at line %d: earlier files are not here\n", f.Path, f.First)
	}
	if f.Chains > 1 {
		fmt.Fprintf(w, "%s: begins anew %d times: files were set aside or taken away\n", f.Path, f.Chains-1)
	}
	if f.Gaps > 0 {
		fmt.Fprintf(w, "%s: %d records are missing: the node was away for too long, other nodes have them\n", f.Path, f.Gaps)
	}
	if f.Forks > 0 {
		fmt.Fprintf(w, "%s: the cluster was restored from a control-plane backup %d times\n", f.Path, f.Forks)
	}
}

func newestSeq(records []*tarnv1.AuditRecord) uint64 {
	if len(records) == 0 {
		return 0
	}
	return records[len(records)-1].GetSeq()
}
