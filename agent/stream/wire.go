package stream

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"tarn/agent/verify"
	"tarn/zfs"
)

// MaxHave limits the GUIDs in one request.
const MaxHave = 4096

// MaxInquiry limits Request.Inquire, which has to fit into a header.
const MaxInquiry = 512

// Limits on the messages and polls that one side accepts from the other.
const (
	maxTokenBytes  = 64 << 10         // a resume token
	maxRequestBody = 256 << 10        // bytes of a request
	maxHeadsBody   = 16 << 20         // bytes of an answer to a poll
	maxHeaderBytes = 32 << 10         // bytes of a step or an error
	maxPollWait    = 2 * time.Second  // longest a poll is held
	pollGrace      = 30 * time.Second // extra time before an unanswered poll times out
)

const (
	pathHeads      = "/v1/heads"
	pathPull       = "/v1/pull"
	pathProperties = "/v1/properties"
	pathKey        = "/v1/key"
	headerStep     = "Tarn-Step"
	headerResult   = "Tarn-Result"
	headerPlain    = "Tarn-Plain"
	// headerUnfit carries an Unfit in a pull.
	headerUnfit = "Tarn-Unfit"
	// headerUntil carries Request.Until.
	headerUntil = "Tarn-Until"
	// headerApart says that a poll's sender knows wireHead.Apart and Final, which 0.9 would refuse.
	headerApart = "Tarn-Apart"
	// headerInquire carries Request.Inquire, and headerGone Step.Gone.
	headerInquire = "Tarn-Inquire"
	headerGone    = "Tarn-Gone"
	// headerOffer carries Request.Offer.
	headerOffer = "Tarn-Offer"
	// headerRun says in a pull that its sender takes a run, and in the answer that this is one.
	headerRun = "Tarn-Run"
	// headerBlocks carries Grant.Blocks beside a step.
	headerBlocks = "Tarn-Blocks"
	// headerLastWrite carries a LastWrite in a response that reports forked histories.
	headerLastWrite = "Tarn-Last-Write"
)

// pollHeaders must be set in a poll, or a source of 0.9 leaves out the ticket and the optional fields of wireHead.
var pollHeaders = []string{"Tarn-Resync", "Tarn-Properties", "Tarn-Roll-Call", "Tarn-Stop", "Tarn-Ticket", headerApart}

// Kinds of a Step.
const (
	KindNone        = "none" // the receiver is up to date
	KindFull        = "full"
	KindIncremental = "incremental"
	KindBookmark    = "bookmark" // incremental, from a base of which the source has only a bookmark
	KindResume      = "resume"
)

// Step describes one stream, as chosen by the source.
type Step struct {
	Kind string   `json:"kind"`
	From zfs.GUID `json:"from,omitempty"`
	// To is the snapshot that the stream creates. With KindNone it is the receiver's newest.
	To     zfs.GUID `json:"to"`
	ToName string   `json:"to_name"`
	// Created is when To was taken, by the source's clock; for display.
	Created time.Time `json:"created"`
	// Estimate is the size of the stream in bytes; 0 unknown.
	Estimate int64 `json:"estimate,omitempty"`
	// Head is the source's newest snapshot, and Behind the number of steps needed to reach it.
	Head   zfs.GUID `json:"head"`
	Behind int      `json:"behind"`
	// Age is the nanoseconds since the source's live data were known to equal To, or -1 if unknown.
	Age int64 `json:"age_ns"`
	// Flags are the stream's zfs.StreamFlags, which the receiver records for the life of the replica.
	// They are empty with KindNone.
	Flags string `json:"flags,omitempty"`
	// Skipped is set only in answer to an Unfit.
	Skipped *Skipped `json:"skipped,omitempty"`
	// Blocks is Grant.Blocks.
	Blocks *verify.Source `json:"-"`
	// Gone has those of Request.Inquire that the source lacks. It is nil if the source has not looked.
	Gone []zfs.GUID `json:"-"`
}

// UpToDate reports that there is nothing to send.
func (s Step) UpToDate() bool { return s.Kind == KindNone }

type pullBody struct {
	Share   string `json:"share"`
	Source  string `json:"source"`
	Replica string `json:"replica"`
	Epoch   uint64 `json:"epoch"`
	// Have lists the receiver's snapshots, newest first.
	Have  []zfs.GUID `json:"have,omitempty"`
	Token string     `json:"token,omitempty"`
	// Want asks for a full stream of just this snapshot.
	Want zfs.GUID `json:"want,omitempty"`
	// Plain is true if the receiver accepts the data without TLS.
	Plain bool `json:"plain,omitempty"`
	// Flags are the flags of the streams received so far, or empty if unknown. Can are the flags that
	// the receiver supports.
	Flags string `json:"flags,omitempty"`
	Can   string `json:"can,omitempty"`
	// Urgent is set only in a request for digests.
	Urgent bool `json:"urgent,omitempty"`

	unfit   Unfit      // from headerUnfit
	until   zfs.GUID   // from headerUntil
	inquire []zfs.GUID // from headerInquire
	runs    bool       // from headerRun
	offer   bool       // from headerOffer
}

func decodePull(r io.Reader) (pullBody, error) {
	var p pullBody
	if err := decodeStrict(r, maxRequestBody, &p); err != nil {
		return p, err
	}
	if len(p.Have) > MaxHave {
		return p, fmt.Errorf("%d GUIDs, at most %d: %w", len(p.Have), MaxHave, zfs.ErrInvalid)
	}
	if len(p.Token) > maxTokenBytes {
		return p, fmt.Errorf("token of %d bytes: %w", len(p.Token), zfs.ErrInvalid)
	}
	for _, id := range []string{p.Share, p.Source, p.Replica} {
		if err := zfs.ValidateComponent(id); err != nil {
			return p, fmt.Errorf("check id: %w", err)
		}
	}
	for _, f := range []string{p.Flags, p.Can} {
		if _, err := parseFlags(f); err != nil {
			return p, err
		}
	}
	return p, nil
}

type headsBody struct {
	// Boot identifies the Board instance whose generation Since refers to. A board with another Boot
	// sends a full answer.
	Boot    uint64 `json:"boot"`
	Since   uint64 `json:"since"`
	MaxWait int64  `json:"max_wait_ms"`
	// Pledges answer the ticket of the previous poll.
	Pledges *pledges `json:"pledges,omitempty"`
}

func (h headsBody) wait() time.Duration {
	if h.MaxWait < 0 || h.MaxWait > int64(maxPollWait/time.Millisecond) {
		return maxPollWait
	}
	return time.Duration(h.MaxWait) * time.Millisecond
}

func decodeHeads(r io.Reader) (headsBody, error) {
	var h headsBody
	err := decodeStrict(r, maxRequestBody, &h)
	return h, err
}

// headsAnswer lists the heads that changed since the requested generation. If Full is set, unlisted
// heads have been withdrawn. Otherwise, if CommonAge is not -1, unlisted heads are unchanged and
// equalled their live data CommonAge ago. In the remaining case the answer says nothing about unlisted
// heads.
type headsAnswer struct {
	Boot       uint64 `json:"boot"`
	Generation uint64 `json:"generation"`
	Full       bool   `json:"full,omitempty"`
	// Held is how long the source held the request, in nanoseconds. The client adds the rest of the
	// round trip to every age.
	Held int64 `json:"held_ns"`
	// CommonAge in nanoseconds; -1 for none.
	CommonAge int64      `json:"common_age_ns"`
	Heads     []wireHead `json:"heads,omitempty"`
	Ticket    *Ticket    `json:"ticket,omitempty"`
}

type wireHead struct {
	Share   string    `json:"share"`
	Replica string    `json:"replica"`
	Epoch   uint64    `json:"epoch"`
	GUID    zfs.GUID  `json:"guid"`
	Created time.Time `json:"created"`
	// Age is the nanoseconds since the live data were known to equal the head, or -1 if never.
	Age   int64 `json:"age_ns"`
	Dirty int64 `json:"dirty"`
	// Resynced is Head.Resynced.
	Resynced map[string]uint64 `json:"resynced,omitempty"`
	// Properties is Properties.Serial.
	Properties uint64 `json:"properties,omitempty"`
	// RollCall changes with each Board.CallRoll.
	RollCall uint64 `json:"roll_call,omitempty"`
	// StoppedBy is the session of Board.Stop.
	StoppedBy string `json:"stopped_by,omitempty"`
	// Apart is Head.Apart, and Final is Head.Frozen. Only a poll with headerApart gets them.
	Apart bool `json:"apart,omitempty"`
	Final bool `json:"final,omitempty"`
}

func decodeHeadsAnswer(r io.Reader) (headsAnswer, error) {
	var a headsAnswer
	if err := decodeStrict(r, maxHeadsBody, &a); err != nil {
		return a, err
	}
	if a.Held < 0 || a.CommonAge < -1 {
		return a, fmt.Errorf("negative age in a heads answer: %w", zfs.ErrInvalid)
	}
	for _, h := range a.Heads {
		if h.Age < -1 {
			return a, fmt.Errorf("negative age of replica %s: %w", h.Replica, zfs.ErrInvalid)
		}
	}
	return a, nil
}

func decodeStep(header string) (Step, error) {
	var s Step
	if err := decodeStrict(bytes.NewReader([]byte(header)), maxHeaderBytes, &s); err != nil {
		return s, fmt.Errorf("decode %s: %w", headerStep, err)
	}
	if s.Age < -1 {
		return s, fmt.Errorf("step of negative age: %w", zfs.ErrInvalid)
	}
	switch s.Kind {
	case KindNone:
		return s, nil
	case KindFull, KindIncremental, KindBookmark, KindResume:
		if s.To == 0 {
			return s, fmt.Errorf("step without a target: %w", zfs.ErrInvalid)
		}
		if _, err := parseFlags(s.Flags); err != nil {
			return s, err
		}
		return s, zfs.ValidateSnapshotName(s.ToName)
	}
	return s, fmt.Errorf("step of kind %q: %w", s.Kind, zfs.ErrInvalid)
}

// decodeStrict decodes one JSON value of at most limit bytes. It rejects unknown fields and trailing
// data.
func decodeStrict(r io.Reader, limit int64, into any) error {
	data, err := io.ReadAll(io.LimitReader(r, limit+1))
	if err != nil {
		return fmt.Errorf("read message: %w", err)
	}
	if int64(len(data)) > limit {
		return fmt.Errorf("message above %d bytes: %w", limit, zfs.ErrInvalid)
	}
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	if err := d.Decode(into); err != nil {
		return fmt.Errorf("decode message: %v: %w", err, zfs.ErrInvalid)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return fmt.Errorf("trailing data after message: %w", zfs.ErrInvalid)
	}
	return nil
}

func encode(v any) []byte {
	data, err := json.Marshal(v)
	if err != nil {
		// Unreachable: all message types of this package can be marshalled.
		return []byte("{}")
	}
	return data
}
