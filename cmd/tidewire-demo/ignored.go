package main

import (
	"strings"

	"github.com/tidewire/tidewire/server/config"
)

// ignoredSettings returns a sentence for each of the given flags, and for each variable of a node, that has no effect.
func ignoredSettings(cfg options, flags []string, getenv func(string) string) (warnings []string) {
	isExternal := len(cfg.admin) > 0
	for _, name := range flags {
		switch {
		case !isExternal && (name == "page-port" || name == "registry-port"):
			warnings = append(warnings, "-"+name+" has no effect without -admin")
		case isExternal && (name == "cluster-ports" || name == "origin"):
			warnings = append(warnings, "-"+name+" has no effect with -admin")
		case len(cfg.brokers) > 0 && name == "kafka-port":
			warnings = append(warnings, "-kafka-port has no effect with TIDEWIRE_KAFKA_BROKERS")
		}
	}
	for _, v := range config.Variables() {
		isRead := v.Name == "TIDEWIRE_KAFKA_BROKERS" || isExternal && v.Name == "TIDEWIRE_ADMIN_TOKEN_FILE"
		if !isRead && strings.HasPrefix(v.Name, "TIDEWIRE_") && getenv(v.Name) != "" {
			warnings = append(warnings, v.Name+" has no effect on the demo: run tidewire for settings of your own")
		}
	}
	return warnings
}
