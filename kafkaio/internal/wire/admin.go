package wire

import (
	"context"
	"net"

	"github.com/segmentio/kafka-go"
)

// Admin returns kafka-go's client for requests that any broker can answer, such as DescribeConfigs. It
// keeps one connection. It sends nothing else, whereas kafka-go's Transport asks for
// metadata several times a second, for as long as it is open.
func (c *Client) Admin() *kafka.Client {
	return AdminOver(func(ctx context.Context, req kafka.Request) (res kafka.Response, err error) {
		err = c.admin.With(ctx, AnyBroker, func(w *Conn) error {
			ctx, cancel := context.WithTimeout(ctx, requestTimeout)
			defer cancel()
			res, err = RoundTrip(ctx, w.conn, req)
			return err
		})
		return res, err
	})
}

// AdminOver returns kafka-go's client over a function that sends one request.
func AdminOver(send func(context.Context, kafka.Request) (kafka.Response, error)) *kafka.Client {
	return &kafka.Client{Addr: kafka.TCP(AnyBroker), Transport: roundTripper(send)}
}

type roundTripper func(context.Context, kafka.Request) (kafka.Response, error)

func (send roundTripper) RoundTrip(ctx context.Context, _ net.Addr, req kafka.Request) (kafka.Response, error) {
	return send(ctx, req)
}
