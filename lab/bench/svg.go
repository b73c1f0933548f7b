package bench

import (
	"cmp"
	"fmt"
	"html"
	"io"
	"math"
	"strconv"
	"strings"
	"unicode/utf8"
)

// chart is a chart with horizontal bars in groups.
type chart struct {
	file   string // name of the file, without its folder
	title  string
	intro  string // This text is between the title and the bars.
	unit   string
	groups []barGroup
	notes  []string // These paragraphs are below the bars.

	scalesGroups bool // Each group has a scale of its own, because their units or sizes differ.
}

// A barGroup has the bars below one heading.
type barGroup struct {
	heading, verdict string
	bars             []bar
	note             string // This text is below the bars.
}

type bar struct {
	label  string
	class  string // CSS class for the colour: the name of a server
	spread Spread
	cost   string // This text follows the value, and may be empty.
}

// add appends a group, unless it has no bars.
func (c *chart) add(g barGroup) {
	if len(g.bars) > 0 {
		c.groups = append(c.groups, g)
	}
}

// svgStyle follows the reader's preference for dark or light pages. A page's theme can differ from that
// preference, so a chart has a background of its own.
const svgStyle = `text{font:13px system-ui,sans-serif;fill:#1f2328}.head{font-weight:600}.title{font-weight:600;font-size:15px}
.note{fill:#59636e;font-size:12px}.page{fill:#fff}.whisker{stroke:#1f2328;stroke-width:1.5}.rule{stroke:#8a939d;stroke-opacity:.4}
.tidewire{fill:#1f77d0}.floor{fill:#8a939d}.centrifugo{fill:#d9730d}.consumer,.postgres{fill:#2f9e55}
@media(prefers-color-scheme:dark){.page{fill:#0d1117}text{fill:#e6edf3}.note{fill:#9198a1}.whisker{stroke:#e6edf3}}`

const (
	// svgWidth is about that of a phone, so that a page need not shrink the text there. Wider pages zoom in by svgZoom.
	svgWidth   = 380
	svgZoom    = 1.25
	svgMargin  = 8
	barHeight  = 12
	lineHeight = 16
)

// charWidths has the mean width of a character for each class of text, with room for the wider fonts of some systems.
// SVG does not wrap text, and the reader's font is unknown.
var charWidths = map[string]float64{"": 7.2, "head": 7.5, "title": 8.8, "note": 6.3}

func textWidth(class, text string) float64 {
	return charWidths[class] * float64(utf8.RuneCountInString(text))
}

// caption returns the text above a bar.
func (c *chart) caption(b bar) string {
	text := strings.TrimSpace(b.label + ": " + b.spread.rounded() + " " + c.unit)
	if b.cost != "" {
		text += ", " + b.cost
	}
	return text
}

// scale returns the pixels for a unit in the group with an index. The highest run fills the width.
func (c *chart) scale(group int) float64 {
	most := 0.0
	for i, g := range c.groups {
		for _, b := range g.bars {
			if i == group || !c.scalesGroups {
				most = max(most, b.spread.Max)
			}
		}
	}
	return (svgWidth - 2*svgMargin) / cmp.Or(most, 1)
}

// A drawing is the body of an SVG file, which grows downwards.
type drawing struct {
	strings.Builder
	y int
}

func (d *drawing) text(class string, x float64, y int, text string) {
	fmt.Fprintf(d, `<text class="%s" x="%.1f" y="%d">%s</text>`+"\n", class, x, y, html.EscapeString(text))
}

// paragraph writes a text in as many lines as it needs.
func (d *drawing) paragraph(class, text string) {
	var lines []string
	for word := range strings.SplitSeq(text, " ") { // A no-break space stays within its line.
		if last := len(lines) - 1; last >= 0 && textWidth(class, lines[last]+" "+word) <= svgWidth-2*svgMargin {
			lines[last] += " " + word
		} else if word != "" {
			lines = append(lines, word)
		}
	}
	for _, line := range lines {
		d.y += lineHeight
		d.text(class, svgMargin, d.y, line)
	}
}

func (d *drawing) rule() {
	d.y += 9
	fmt.Fprintf(d, `<path class="rule" d="M%d %dH%d"/>`+"\n", svgMargin, d.y, svgWidth-svgMargin)
}

func (d *drawing) bar(b bar, scale float64) {
	top := d.y + 5
	fmt.Fprintf(d, `<rect class="%s" x="%d" y="%d" width="%.1f" height="%d" rx="2"/>`+"\n",
		b.class, svgMargin, top, max(1, b.spread.Median*scale), barHeight)
	if b.spread.Runs > 1 {
		fmt.Fprintf(d, `<path class="whisker" d="M%.1f %dv8m0-4H%.1fm0-4v8"/>`+"\n",
			svgMargin+b.spread.Min*scale, top+barHeight/2-4, svgMargin+b.spread.Max*scale)
	}
	d.y = top + barHeight + 1
}

// write writes the chart as SVG.
func (c *chart) write(w io.Writer) error {
	d := drawing{y: svgMargin}
	d.paragraph("title", c.title)
	d.y += 3
	d.paragraph("note", c.intro)
	for i, g := range c.groups {
		d.rule()
		d.paragraph("", g.heading)
		d.paragraph("head", g.verdict)
		for _, b := range g.bars {
			d.paragraph("", c.caption(b))
			d.bar(b, c.scale(i))
		}
		d.paragraph("note", g.note)
	}
	d.rule()
	for _, note := range c.notes {
		d.paragraph("note", note)
		d.y += 4
	}
	height := d.y + svgMargin
	_, err := fmt.Fprintf(w, `<svg xmlns="http://www.w3.org/2000/svg" width="%.0f" height="%.0f" viewBox="0 0 %d %d" role="img" aria-label="%s">
<style>%s</style>
<rect class="page" width="100%%" height="100%%" rx="6"/>
%s</svg>
`, svgWidth*svgZoom, float64(height)*svgZoom, svgWidth, height, html.EscapeString(c.title), svgStyle, d.String())
	return err
}

// rounded returns the median and the range with two significant digits, because no figure repeats more exactly than
// that. They get one digit if the highest run is over twice the lowest.
func (s Spread) rounded() string {
	digits, divisor, suffix := 2, 1.0, ""
	if s.Max > 2*s.Min {
		digits = 1
	}
	if s.Median >= 1e6 {
		divisor, suffix = 1e6, " million"
	}
	low, median, high := significant(s.Min/divisor, digits), significant(s.Median/divisor, digits), significant(s.Max/divisor, digits)
	if low == high {
		return median + suffix
	}
	return fmt.Sprintf("%s%s (%s–%s)", median, suffix, low, high)
}

// significant rounds a value to a number of significant digits.
func significant(v float64, digits int) string {
	if v == 0 {
		return "0"
	}
	v, _ = strconv.ParseFloat(strconv.FormatFloat(v, 'e', digits-1, 64), 64) // The text is always a number.
	if decimals := digits - 1 - int(math.Floor(math.Log10(math.Abs(v))+1e-9)); decimals > 0 {
		return strconv.FormatFloat(v, 'f', decimals, 64)
	}
	return thousands(int64(v))
}
