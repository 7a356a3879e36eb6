package zfs

import (
	"errors"
	"fmt"
	"io"
	"os"
)

// Screen checks the first record of a stream, copies the stream if it passes, and closes to. It
// refuses what Host.Receive refuses with ErrStreamRefused, and what judge rejects. head gets the
// verdict before any byte is written. Later records can only make the receive fail. The kernel
// copies the bytes if both files are pipes.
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
	if done, err := spliceAll(to, from, func(int) {}); done {
		return err
	}
	_, err = io.Copy(to, from)
	return err
}

func screenHead(first []byte, judge func(StreamHeader) error) error {
	header, err := ParseStreamHeader(first)
	if err == nil {
		err = header.acceptable(header.ToGUID, header.Flags.Raw)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrStreamRefused, err)
	}
	return judge(header)
}
