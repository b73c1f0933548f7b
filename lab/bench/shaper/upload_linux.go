package shaper

import (
	"context"
	"io"
	"net"
	"net/netip"

	"golang.org/x/sync/errgroup"
)

// Upload fills the path's uplink until ctx ends, on a connection that leads to no server.
func (p *Path) Upload(ctx context.Context) error {
	listener, err := net.Listen("tcp", Host+":0")
	if err != nil {
		return err
	}
	port := listener.Addr().(*net.TCPAddr).AddrPort().Port()
	p.network.mu.Lock()
	p.uploadPort = port
	p.network.mu.Unlock()

	ends, running := errgroup.WithContext(ctx)
	ends.Go(func() error { return discard(running, listener) })
	ends.Go(func() error { return flood(running, netip.AddrPortFrom(p.to.Addr(), port)) })
	err = ends.Wait()
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// discard reads one connection until ctx ends, and closes the listener.
func discard(ctx context.Context, listener net.Listener) error {
	context.AfterFunc(ctx, func() { _ = listener.Close() })
	conn, err := listener.Accept()
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	_, err = io.Copy(io.Discard, conn)
	return err
}

// flood writes to a new connection until ctx ends.
func flood(ctx context.Context, to netip.AddrPort) error {
	conn, err := dial(ctx, to)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	zeros := make([]byte, 16<<10)
	for err == nil {
		_, err = conn.Write(zeros)
	}
	return err
}
