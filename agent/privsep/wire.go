package privsep

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"tarn/agent/binds"
	"tarn/agent/endpoint"
	"tarn/agent/inplace"
	"tarn/zfs"
)

// A message is four bytes of length, most significant first, and a JSON object. The files
// of a call travel with its first byte (SCM_RIGHTS).
//
//	agent   call, with files
//	helper  answer: refused, or started
//	agent   kill, any time after that; hanging up changes nothing
//	helper  answer: ended

// Verbs besides zfs and zpool.
const (
	verbRemount  = "remount"  // args: ro or rw, dataset
	verbUnmount  = "unmount"  // args: dataset
	verbWritable = "writable" // no args
	verbFence    = "fence"    // args: dataset
	verbPermits  = "permits"  // args: those of zfs
	verbRoot     = "root"     // args: user, group, octal mode, dataset
	verbHolders  = "holders"  // args: device
	verbPaths    = "paths"    // args: dataset, then object numbers
	verbClients  = "clients"  // args: mountpoint
	verbDeadman  = "deadman"  // with two files: orders, answers
	verbApply    = "apply"    // args: ro or rw, mountpoint; with Exports
	verbRemove   = "remove"   // args: mountpoint
	verbSuspend  = "suspend"  // args: mountpoint
	verbDismiss  = "dismiss"  // args: fsid
	verbExported = "exported" // no args
	verbRenew    = "renew"    // no args; with Ends
	verbFeatures = "features" // no args

	verbPlaceCheck   = "place-check"   // args: replica, path, dataset; in a tree also its id, nested, task
	verbPlaceDo      = "place-do"      // the same
	verbPlaceClaim   = "place-claim"   // the same
	verbPlaceRelease = "place-release" // the same; only the replica counts

	verbBinds = "binds" // args: event, replica

	verbTargetStart = "target-start" // args: replica, name
	verbTargetStop  = "target-stop"  // the same; only the replica counts
	verbUnbound     = "unbound"      // args: replica, then mountpoints

	verbMirrorCheck   = "mirror-check"   // no args
	verbMirrorApply   = "mirror-apply"   // args: mountpoint; with Assignment
	verbMirrorRemove  = "mirror-remove"  // args: mountpoint
	verbMirrorConnect = "mirror-connect" // args: mountpoint; the answer has one file
	verbMirrorHeal    = "mirror-heal"    // as verbMirrorConnect, for a healer
	verbMirrorBacklog = "mirror-backlog" // as verbMirrorConnect, for a question about the backlog
)

// classes are the errors that keep their identity across the socket, by their name on the wire.
var classes = map[string]error{"busy": zfs.ErrBusy, "not mounted": zfs.ErrNotMounted, "read-only": zfs.ErrReadOnly, "missing": zfs.ErrNotExist}

// classOf returns the key of err in classes, or "".
func classOf(err error) string {
	for key, class := range classes {
		if errors.Is(err, class) {
			return key
		}
	}
	return ""
}

// call is a request from the agent to the helper.
type call struct {
	Verb string   `json:"verb"`
	Args []string `json:"args,omitempty"`
	// Exports is an encoded tarn.v1.Exports.
	Exports []byte `json:"exports,omitempty"`
	Kill    bool   `json:"kill,omitempty"`
	// Ends holds the end of each lease, by replica id.
	Ends map[string]time.Duration `json:"ends,omitempty"`
	// Assignment is an encoded tarn.v1.Assignment.
	Assignment []byte `json:"assignment,omitempty"`
}

// answer is the helper's response to a call.
type answer struct {
	Started bool `json:"started,omitempty"`
	Ended   bool `json:"ended,omitempty"`
	// Status is the exit status of a process that failed.
	Status string `json:"status,omitempty"`
	// Refused is the reason why the call was not executed. Failed is the error of an executed call.
	Refused string `json:"refused,omitempty"`
	Failed  string `json:"failed,omitempty"`
	// Class is the failure's key in classes, or "" for any other failure.
	Class string `json:"class,omitempty"`

	Holders []string `json:"holders,omitempty"`
	// Paths is the answer to verbPaths.
	Paths []string `json:"paths,omitempty"`
	// Datasets is the answer to verbWritable.
	Datasets []string `json:"datasets,omitempty"`
	// Reported holds encoded tarn.v1.ReportedExport messages, and Rules tarn.v1.RuleError messages.
	Reported  [][]byte          `json:"reported,omitempty"`
	Rules     [][]byte          `json:"rules,omitempty"`
	Exported  json.RawMessage   `json:"exported,omitempty"`
	Endpoints []endpoint.Status `json:"endpoints,omitempty"`
	Features  map[string]string `json:"features,omitempty"`
	// Report is an encoded tarn.v1.ReplicaReport.
	Report []byte       `json:"report,omitempty"`
	Binds  []binds.Bind `json:"binds,omitempty"`
	// Obstacle is the reason why a place is not granted.
	Obstacle inplace.Refusal `json:"obstacle,omitempty"`
}

const (
	// maxMessage leaves room for the longest command of package zfs, 960 KiB.
	maxMessage = 1 << 20
	maxArgs    = 16 << 10
	maxFiles   = 3
)

var errMessage = errors.New("bad message")

// decodeCall parses a call and checks basic limits. The result is still untrusted.
func decodeCall(data []byte) (call, error) {
	var c call
	if err := json.Unmarshal(data, &c); err != nil {
		return call{}, fmt.Errorf("%w: %w", errMessage, err)
	}
	if len(c.Args) > maxArgs {
		return call{}, fmt.Errorf("%w: %d arguments", errMessage, len(c.Args))
	}
	for _, a := range c.Args {
		for i := range len(a) {
			if a[i] == 0 {
				return call{}, fmt.Errorf("%w: argument with a NUL byte", errMessage)
			}
		}
	}
	return c, nil
}

// send writes one message, with files if there are any.
func send(conn *net.UnixConn, message any, files ...*os.File) error {
	body, err := json.Marshal(message)
	if err != nil {
		return fmt.Errorf("encode message: %w", err)
	}
	if len(body) > maxMessage {
		return fmt.Errorf("%w: %d bytes", errMessage, len(body))
	}
	var rights []byte
	if len(files) > 0 {
		var fds []int
		for _, f := range files {
			fd := int(f.Fd())
			// zfs and zpool expect blocking descriptors.
			if err := syscall.SetNonblock(fd, false); err != nil {
				return fmt.Errorf("hand over a file: %w", err)
			}
			fds = append(fds, fd)
		}
		rights = syscall.UnixRights(fds...)
	}
	head := binary.BigEndian.AppendUint32(nil, uint32(len(body)))
	if _, _, err := conn.WriteMsgUnix(head, rights, nil); err != nil {
		return fmt.Errorf("write message: %w", err)
	}
	if _, err := conn.Write(body); err != nil {
		return fmt.Errorf("write message: %w", err)
	}
	return nil
}

// receive reads one message and the files that came with it. The caller must close the files.
func receive(conn *net.UnixConn) (body []byte, files []*os.File, err error) {
	head, oob := make([]byte, 4), make([]byte, syscall.CmsgSpace(4*maxFiles))
	n, oobn, flags, _, err := conn.ReadMsgUnix(head, oob)
	files = filesOf(oob[:oobn])
	if err == nil && n == 0 {
		err = io.EOF
	}
	if err == nil && flags&syscall.MSG_CTRUNC != 0 {
		err = fmt.Errorf("%w: more than %d files", errMessage, maxFiles)
	}
	if err == nil {
		_, err = io.ReadFull(conn, head[n:])
	}
	size := binary.BigEndian.Uint32(head)
	if err == nil && size > maxMessage {
		err = fmt.Errorf("%w: %d bytes", errMessage, size)
	}
	if err == nil {
		body = make([]byte, size)
		_, err = io.ReadFull(conn, body)
	}
	if err != nil {
		closeAll(files)
		return nil, nil, err
	}
	return body, files, nil
}

func filesOf(oob []byte) []*os.File {
	messages, err := syscall.ParseSocketControlMessage(oob)
	if err != nil {
		return nil
	}
	var files []*os.File
	for _, m := range messages {
		fds, err := syscall.ParseUnixRights(&m)
		if err != nil {
			continue
		}
		for _, fd := range fds {
			files = append(files, os.NewFile(uintptr(fd), "handed over"))
		}
	}
	return files
}

func closeAll(files []*os.File) {
	for _, f := range files {
		_ = f.Close()
	}
}
