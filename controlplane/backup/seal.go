package backup

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"iter"
)

// A sealed backup is sealedMagic, a random salt, and the pieces of a backup. Each piece has its length in four
// bytes, and is encrypted by AES-256-GCM with its number as the nonce. The key is derived from a secret and the
// salt. The backup's own checksum shows missing pieces at the end.
const (
	sealedMagic = "tarn sealed backup 1\n"
	saltSize    = 32
	maxPiece    = 16 << 20
)

// ErrSealed means that a sealed backup cannot be decrypted.
var ErrSealed = errors.New("the control-plane backup is damaged, or was encrypted for another ca.key")

func newCipher(secret, salt []byte) (cipher.AEAD, error) {
	key, err := hkdf.Key(sha256.New, secret, salt, sealedMagic, 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCM(block)
}

func nonce(number uint64) []byte { return binary.BigEndian.AppendUint64(make([]byte, 4, 12), number) }

// Seal encrypts the pieces that Chunks yields.
func Seal(secret []byte, pieces iter.Seq2[[]byte, error]) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		salt, number := make([]byte, saltSize), uint64(0)
		_, _ = rand.Read(salt) // it never fails
		aead, failed := newCipher(secret, salt)
		out := append([]byte(sealedMagic), salt...)
		for piece, err := range pieces {
			if err = errors.Join(err, failed); err != nil {
				yield(nil, err)
				return
			}
			out = binary.BigEndian.AppendUint32(out, uint32(len(piece)+aead.Overhead()))
			if !yield(aead.Seal(out, nonce(number), piece, nil), nil) {
				return
			}
			out, number = nil, number+1
		}
	}
}

// IsSealed reports whether a file begins like a sealed backup.
func IsSealed(f io.ReaderAt) bool {
	head := make([]byte, len(sealedMagic))
	_, err := f.ReadAt(head, 0)
	return err == nil && string(head) == sealedMagic
}

// IsBackup reports whether a file begins like a backup, sealed or not.
func IsBackup(f io.ReaderAt) bool {
	head := make([]byte, len(magic))
	_, err := f.ReadAt(head, 0)
	return err == nil && string(head) == magic || IsSealed(f)
}

// Unseal writes the backup that a sealed one contains.
func Unseal(w io.Writer, secret []byte, r io.Reader) error {
	head := make([]byte, len(sealedMagic)+saltSize)
	if _, err := io.ReadFull(r, head); err != nil {
		return ErrSealed
	}
	aead, err := newCipher(secret, head[len(sealedMagic):])
	for number := uint64(0); err == nil; number++ {
		var size uint32
		if err = binary.Read(r, binary.BigEndian, &size); errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil || size > maxPiece {
			return ErrSealed
		}
		piece := make([]byte, size)
		if _, err = io.ReadFull(r, piece); err == nil {
			piece, err = aead.Open(piece[:0], nonce(number), piece, nil)
		}
		if err != nil {
			return ErrSealed
		}
		_, err = w.Write(piece)
	}
	return err
}
