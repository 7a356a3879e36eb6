package privsep

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"

	"google.golang.org/protobuf/proto"

	"tarn/agent/mirror"
	tarnv1 "tarn/proto/tarn/v1"
)

// mirror handles the verbs of the engine of writable shares. Their only argument is the mountpoint of
// a replica; the engine validates the assignment.
func (s *Server) mirror(ctx context.Context, conn *net.UnixConn, asked call) (changes bool, err error) {
	engine, check := s.config.Mirror, one(s.config.Policy.exportable)
	if engine == nil {
		return true, fmt.Errorf("%w: it has no [writable] engine: systemctl restart tarn-helper.service", ErrRefused)
	}
	if asked.Verb == verbMirrorCheck {
		check = nothing
	}
	if err := check(asked.Args); err != nil {
		return true, fmt.Errorf("%w: %w", ErrRefused, err)
	}
	a := answer{Ended: true}
	switch asked.Verb {
	case verbMirrorCheck:
		err = engine.Check(ctx)
	case verbMirrorRemove:
		changes, err = true, engine.Remove(ctx, asked.Args[0])
	case verbMirrorApply: // it is repeated every second, so the engine logs the changes itself
		a.Report, err = s.applyMirror(ctx, asked)
	case verbMirrorConnect:
		return false, s.connectBrick(ctx, conn, asked.Args[0], mirror.ForClients)
	case verbMirrorHeal:
		return false, s.connectBrick(ctx, conn, asked.Args[0], mirror.ForHealer)
	case verbMirrorBacklog:
		return false, s.connectBrick(ctx, conn, asked.Args[0], mirror.ForBacklog)
	}
	if err != nil {
		return changes, err
	}
	return changes, send(conn, a)
}

func (s *Server) applyMirror(ctx context.Context, asked call) ([]byte, error) {
	assignment := new(tarnv1.Assignment)
	if err := proto.Unmarshal(asked.Assignment, assignment); err != nil {
		return nil, fmt.Errorf("%w: %w", errMessage, err)
	}
	report, err := s.config.Mirror.Apply(ctx, asked.Args[0], assignment)
	if err != nil {
		return nil, err
	}
	return proto.Marshal(report)
}

// connectBrick hands the agent a connection to a brick, so that its data do not pass through the helper.
func (s *Server) connectBrick(ctx context.Context, conn *net.UnixConn, mountpoint string, purpose mirror.Purpose) error {
	brick, err := s.config.Mirror.Connect(ctx, mountpoint, purpose)
	if err != nil {
		return err
	}
	defer brick.Close()
	socket, ok := brick.(*net.UnixConn)
	if !ok {
		return errors.New("the connection to the brick is no Unix socket")
	}
	file, err := socket.File()
	if err != nil {
		return err
	}
	defer file.Close()
	return send(conn, answer{Ended: true}, file)
}

// Mirror is the engine of writable shares in the helper. It implements mirror.Engine.
type Mirror struct{ Client Client }

// Check implements mirror.Engine.
func (m Mirror) Check(ctx context.Context) error {
	_, err := m.Client.do(ctx, call{Verb: verbMirrorCheck})
	return err
}

// Apply implements mirror.Engine.
func (m Mirror) Apply(ctx context.Context, mountpoint string, want *tarnv1.Assignment) (*tarnv1.ReplicaReport, error) {
	assignment, err := proto.Marshal(want)
	if err != nil {
		return nil, fmt.Errorf("encode assignment: %w", err)
	}
	a, err := m.Client.do(ctx, call{Verb: verbMirrorApply, Args: []string{mountpoint}, Assignment: assignment})
	if err != nil {
		return nil, err
	}
	report := new(tarnv1.ReplicaReport)
	return report, proto.Unmarshal(a.Report, report)
}

// Remove implements mirror.Engine.
func (m Mirror) Remove(ctx context.Context, mountpoint string) error {
	_, err := m.Client.do(ctx, call{Verb: verbMirrorRemove, Args: []string{mountpoint}})
	return err
}

// Connect implements mirror.Engine.
func (m Mirror) Connect(ctx context.Context, mountpoint string, purpose mirror.Purpose) (net.Conn, error) {
	switch purpose {
	case mirror.ForHealer:
		return m.connect(ctx, verbMirrorHeal, mountpoint)
	case mirror.ForBacklog:
		return m.connect(ctx, verbMirrorBacklog, mountpoint)
	}
	return m.connect(ctx, verbMirrorConnect, mountpoint)
}

func (m Mirror) connect(ctx context.Context, verb, mountpoint string) (net.Conn, error) {
	conn, err := m.Client.ask(ctx, call{Verb: verb, Args: []string{mountpoint}})
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	body, files, err := receive(conn)
	defer closeAll(files)
	if err != nil {
		return nil, m.Client.unreachable(verbMirrorConnect, err)
	}
	return brickOf(body, files, mountpoint)
}

// brickOf returns the connection in the helper's answer to verbMirrorConnect.
func brickOf(body []byte, files []*os.File, mountpoint string) (net.Conn, error) {
	var a answer
	if err := json.Unmarshal(body, &a); err != nil {
		return nil, fmt.Errorf("%w: %w", errMessage, err)
	}
	if err := a.err(verbMirrorConnect, mountpoint); err != nil {
		return nil, err
	}
	if len(files) != 1 {
		return nil, fmt.Errorf("%w: %d files, one is needed", errMessage, len(files))
	}
	return net.FileConn(files[0])
}
