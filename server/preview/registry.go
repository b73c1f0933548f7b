package preview

import (
	"context"
	"errors"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// askSubjects finds the topics whose subject the registry does not tell, and those whose schema allows no publish.
// A sample would show neither for a topic that is empty, or that apps only publish to.
func (p *Preview) askSubjects(ctx context.Context) {
	for _, topic := range p.Topics {
		for _, part := range p.Config.PartsWithSchema(topic) {
			subject, err := p.Registry.Subject(ctx, part)
			if err != nil {
				p.Missing = true
				p.print("MISSING", "topic "+topic, "the subject of its %ss: %v", part.Name(), err)
				if !errors.Is(err, port.ErrRegistryRefuses) {
					return // Each further topic would wait for the registry too.
				}
				continue
			}
			if subject.IsAssociated {
				p.print("ok", "topic "+topic, "its %ss have the associated subject %s", part.Name(), subject.Name)
			}
			if !slices.Contains(p.Config.PublishedWithSchema(topic), part) {
				continue
			}
			if err := p.Registry.CheckPublish(ctx, part); err != nil {
				p.warn("topic "+topic, "%v", err)
			}
		}
	}
}
