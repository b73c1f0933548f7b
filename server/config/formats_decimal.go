package config

import (
	"strings"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/kafkaio"
)

// decimalSuffix follows the topic in an entry of TIDEWIRE_KAFKA_FORMATS that gives a port.DecimalLength.
const decimalSuffix = "/decimal"

// parseDecimalLengths reads the entries such as accounts/decimal=with-length, and returns all others.
func (e *env) parseDecimalLengths(c *Config, p *problems, entries []formatEntry) (others []formatEntry) {
	for _, f := range entries {
		topic, isDecimal := strings.CutSuffix(f.topic, decimalSuffix)
		if !isDecimal {
			others = append(others, f)
			continue
		}
		var err error
		f.topic = topic
		f.topics, err = kafkaio.ParseSelectors(topic)
		length := port.DecimalLength(f.name())
		switch {
		case topic == "" || f.key || length != port.DecimalWithLength && length != port.DecimalWithoutLength:
			p.add(e.KafkaFormats.name, f.text, "want topic/decimal=without-length for Confluent's serializers, "+
				"or topic/decimal=with-length for Apicurio's and for Avro's own encoder")
		case err != nil:
			p.add(e.KafkaFormats.name, f.text, "%v", err)
		default:
			c.Decimals = append(c.Decimals, f)
		}
	}
	return others
}

// DecimalLength implements bridge.Config.DecimalLength.
func (c *Config) DecimalLength(topic string) port.DecimalLength {
	if f := findEntry(c.Decimals, topic, false); f != nil {
		return port.DecimalLength(f.name())
	}
	return ""
}
