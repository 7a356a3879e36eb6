package consensus

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"tarn/internal/durable"
)

// Recover rewrites the membership of the stopped server in cfg.Dir to exactly servers, all voters. It
// is an operator's last resort after the permanent loss of a majority. Entries that only the lost
// servers held are lost, and uncommitted entries in the survivor's log become committed. A lost server
// that reappears must not be started with its old directory. Run Recover on one survivor, the one with
// the newest log (see Peek); the others rejoin with empty directories.
//
// It uses ID, Dir, FSM, Logger and the address of Stream from cfg, and does not listen. The FSM cannot
// be reused afterwards.
func Recover(cfg Config, servers []Server) error {
	cfg = cfg.withDefaults()
	if err := cfg.check(); err != nil {
		return err
	}
	if err := checkDir(cfg.Dir, cfg.ID); err != nil {
		return fmt.Errorf("recover: %w", err)
	}
	if _, ok := find(servers, cfg.ID); !ok {
		return fmt.Errorf("recover: %w: the new cluster lacks this server, %s", ErrConflict, cfg.ID)
	}
	store, err := openStorage(cfg, func(err error) { cfg.Logger.Error("recover: the log cannot be written", "err", err) })
	if err != nil {
		return err
	}
	_, trans := raft.NewInmemTransport(raft.ServerAddress(cfg.Stream.Addr().String()))
	err = raft.RecoverCluster(cfg.raftConfig(), &trackedFSM{inner: cfg.FSM}, store.logs, store.stable, store.snaps, trans, asVoters(servers))
	if err != nil {
		err = fmt.Errorf("recover: %w", err)
	}
	return errors.Join(err, trans.Close(), store.db.Close())
}

// Reset moves the data directory of a stopped server to the path aside, and leaves an empty one with
// the same id. The server can then join a cluster, but not bootstrap one. It must not be a voter in
// that cluster, because it forgets the votes that it has cast.
func Reset(dir, aside string) error {
	id, err := ServerID(dir)
	if err != nil {
		return err
	}
	next := dir + ".next"
	err = errors.Join(os.MkdirAll(next, 0o700), durable.Replace(filepath.Join(next, idFile), []byte(id+"\n")), durable.Replace(filepath.Join(next, grantFile), nil))
	if err == nil {
		err = os.Rename(dir, aside)
	}
	if err == nil {
		err = os.Rename(next, dir)
	}
	if err != nil {
		return fmt.Errorf("move the log aside: %w", err)
	}
	return durable.SyncDir(filepath.Dir(dir))
}

// Peeked summarizes the Raft state on a stopped server's disk.
type Peeked struct {
	LastIndex uint64 // newest entry of its log or snapshot
	LastTerm  uint64
	Servers   []Server
}

// Peek reads a stopped server's directory, so that the survivors of a lost majority can be compared:
// the higher LastTerm, and then the higher LastIndex, marks the newer log. It uses the same fields of
// cfg as Recover.
func Peek(cfg Config) (out Peeked, err error) {
	cfg = cfg.withDefaults()
	if err := cfg.check(); err != nil {
		return Peeked{}, err
	}
	if err := checkDir(cfg.Dir, cfg.ID); err != nil {
		return Peeked{}, fmt.Errorf("read data directory: %w", err)
	}
	store, err := openStorage(cfg, func(err error) { cfg.Logger.Error("peek: the log cannot be written", "err", err) })
	if err != nil {
		return Peeked{}, err
	}
	_, trans := raft.NewInmemTransport(raft.ServerAddress(cfg.Stream.Addr().String()))
	defer func() { err = errors.Join(err, trans.Close(), store.db.Close()) }()
	defer func() {
		if p := recover(); p != nil { // raft panics when it cannot read an entry
			err = fmt.Errorf("%w: %v", ErrStoreFailed, p)
		}
	}()
	c, err := raft.GetConfiguration(cfg.raftConfig(), &trackedFSM{inner: cfg.FSM}, store.logs, store.stable, store.snaps, trans)
	if err != nil {
		return Peeked{}, fmt.Errorf("read members: %w", err)
	}
	out.Servers = fromConfiguration(c)
	out.LastIndex, out.LastTerm, err = store.last()
	return out, err
}

// last returns the index and term of the newest entry in the log or the snapshots.
func (s *storage) last() (index, term uint64, err error) {
	metas, err := s.snaps.List()
	if err != nil {
		return 0, 0, fmt.Errorf("list snapshots: %w", err)
	}
	if len(metas) > 0 {
		index, term = metas[0].Index, metas[0].Term
	}
	at, err := s.logs.LastIndex()
	if err != nil || at <= index {
		return index, term, err
	}
	var l raft.Log
	if err := s.logs.GetLog(at, &l); err != nil {
		return 0, 0, fmt.Errorf("read last entry: %w", err)
	}
	return l.Index, l.Term, nil
}

func asVoters(servers []Server) raft.Configuration {
	var out raft.Configuration
	for _, s := range servers {
		out.Servers = append(out.Servers,
			raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(s.ID), Address: raft.ServerAddress(s.Addr)})
	}
	return out
}
