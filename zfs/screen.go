package zfs

import (
	"errors"
	"fmt"
	"io"
	"os"
)

// Screen validates the first record of the stream in from, copies the stream to the file to if it is
// valid, and closes to. It rejects the streams that Host.Receive always rejects with ErrStreamRefused, and
// those for which judge returns an error. head is called with the result before any byte is written.
// Later records can only make the receive fail. If both files are pipes, the data are spliced.
//
// The privileged side of a Launcher uses Screen, because it cannot trust its caller.
func Screen(to, from *os.File, judge func(StreamHeader) error, head func(error)) (err error) {
	defer func() { err = errors.Join(err, to.Close()) }()
	defer growPipe(to)()
	first := make([]byte, StreamHeadSize)
	_, err = io.ReadFull(from, first)
	if err == nil {
		err = screenHead(first, judge)
	}
	head(err)
	if err != nil {
		return err
	}
	if _, err := to.Write(first); err != nil {
		return err
	}
	if done, err := spliceAll(to, from); done {
		return err
	}
	_, err = io.Copy(to, from)
	return err
}

func screenHead(first []byte, judge func(StreamHeader) error) error {
	header, err := ParseStreamHeader(first)
	if err == nil {
		err = header.checkAllowed(header.ToGUID, header.Flags.Raw, true)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrStreamRefused, err)
	}
	return judge(header)
}
