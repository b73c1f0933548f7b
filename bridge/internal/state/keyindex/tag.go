package keyindex

import "maps"

// A Tag is a number of up to 59 bits that the caller stores with each subject of a mapping. If a record gives a
// visible key another tag, the function of OnRemoval is called with the old tag, as if the key were removed first.
//
// The tag is encoded in the high bits of a row's flags. Rows that were saved up to release 0.5.0 have the tag zero.
type Tag uint64

// tagShift is how many low bits of a row's flags are not part of the tag.
const tagShift = 5

// TagCounts returns how many visible keys have each tag.
func (x *Index) TagCounts() map[Tag]int {
	counts := make(map[Tag]int, len(x.tagged)+1)
	maps.Copy(counts, x.tagged)
	untagged := x.counts.Keys
	for _, n := range x.tagged {
		untagged -= n
	}
	if untagged > 0 {
		counts[0] = untagged
	}
	return counts
}

func (x *Index) countTag(tag Tag, sign int) {
	if tag == 0 {
		return
	}
	if x.tagged == nil {
		x.tagged = make(map[Tag]int)
	}
	x.tagged[tag] += sign
	if x.tagged[tag] == 0 {
		delete(x.tagged, tag)
	}
}

// visibleTag returns the tag of the row that readers get, or zero if there is no such row.
func (rs rows) visibleTag() Tag {
	for i := range rs {
		if rs[i].isVisible() {
			return rs[i].Tag
		}
	}
	return 0
}

// tag returns the row's tag, or zero for a nil row.
func (r *Row) tag() Tag {
	if r == nil {
		return 0
	}
	return r.Tag
}
