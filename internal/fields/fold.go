package fields

import "unicode/utf8"

// This file folds the case and the accents of letters for the directions [asc:nocase] and [desc:nocase].
//
// Keys are stored, so the result for a text must never change. The file therefore has tables of its own, which were
// derived from Unicode 14.0, and does not use package unicode, whose tables change with Go's version. The tables
// cover the Latin, Greek, Cyrillic and Armenian alphabets. TestFoldingIsFrozen fails if they change.

// appendFolded appends text in lower case and without accents. It stops once it has appended more than limit bytes.
func appendFolded(dst, text []byte, limit int) []byte {
	for end := len(dst) + limit; len(text) > 0 && len(dst) <= end; {
		r, size := utf8.DecodeRune(text)
		switch {
		case 'A' <= r && r <= 'Z':
			dst = append(dst, byte(r)-'A'+'a')
		case r < utf8.RuneSelf:
			dst = append(dst, byte(r))
		case firstCombiningMark <= r && r <= lastCombiningMark: // The accent of a decomposed letter is dropped.
		case folded[r] != "":
			dst = append(dst, folded[r]...)
		default:
			dst = append(dst, text[:size]...)
		}
		text = text[size:]
	}
	return dst
}

// These are the bounds of Unicode's block Combining Diacritical Marks.
const (
	firstCombiningMark = '\u0300'
	lastCombiningMark  = '\u036f'
)

// folded has the result of folding for each letter outside ASCII that changes.
var folded = func() map[rune]string {
	results := make(map[rune]string)
	for result, letters := range foldedFrom {
		for _, letter := range letters {
			results[letter] = result
		}
	}
	pairs := []rune(casePairs)
	for i := 0; i < len(pairs); i += 2 {
		results[pairs[i]] = string(pairs[i+1])
	}
	return results
}()

// foldedFrom lists, for each result of folding, the letters that become it.
var foldedFrom = map[string]string{
	"a":  "ÀÁÂÃÄÅàáâãäåĀāĂăĄąǍǎǞǟǠǡǺǻȀȁȂȃȦȧḀḁẠạẢảẤấẦầẨẩẪẫẬậẮắẰằẲẳẴẵẶặ",
	"ae": "ÆæǢǣǼǽ",
	"b":  "ḂḃḄḅḆḇ",
	"c":  "ÇçĆćĈĉĊċČčḈḉ",
	"d":  "ÐðĎďĐđḊḋḌḍḎḏḐḑḒḓ",
	"dz": "ǄǅǆǱǲǳ",
	"e":  "ÈÉÊËèéêëĒēĔĕĖėĘęĚěƏȄȅȆȇȨȩəḔḕḖḗḘḙḚḛḜḝẸẹẺẻẼẽẾếỀềỂểỄễỆệ",
	"f":  "Ḟḟ",
	"g":  "ĜĝĞğĠġĢģǦǧǴǵḠḡ",
	"h":  "ĤĥĦħȞȟḢḣḤḥḦḧḨḩḪḫẖ",
	"i":  "ÌÍÎÏìíîïĨĩĪīĬĭĮįİıǏǐȈȉȊȋḬḭḮḯỈỉỊị",
	"ij": "Ĳĳ",
	"j":  "Ĵĵǰ",
	"k":  "ĶķǨǩḰḱḲḳḴḵ",
	"l":  "ĹĺĻļĽľĿŀŁłḶḷḸḹḺḻḼḽ",
	"lj": "Ǉǈǉ",
	"m":  "ḾḿṀṁṂṃ",
	"n":  "ÑñŃńŅņŇňŊŋǸǹṄṅṆṇṈṉṊṋ",
	"nj": "Ǌǋǌ",
	"o":  "ÒÓÔÕÖØòóôõöøŌōŎŏŐőƠơǑǒǪǫǬǭǾǿȌȍȎȏȪȫȬȭȮȯȰȱṌṍṎṏṐṑṒṓỌọỎỏỐốỒồỔổỖỗỘộỚớỜờỞởỠỡỢợ",
	"oe": "Œœ",
	"p":  "ṔṕṖṗ",
	"r":  "ŔŕŖŗŘřȐȑȒȓṘṙṚṛṜṝṞṟ",
	"s":  "ŚśŜŝŞşŠšſȘșṠṡṢṣṤṥṦṧṨṩẛ",
	"ss": "ßẞ",
	"t":  "ŢţŤťŦŧȚțṪṫṬṭṮṯṰṱẗ",
	"th": "Þþ",
	"u":  "ÙÚÛÜùúûüŨũŪūŬŭŮůŰűŲųƯưǓǔǕǖǗǘǙǚǛǜȔȕȖȗṲṳṴṵṶṷṸṹṺṻỤụỦủỨứỪừỬửỮữỰự",
	"v":  "ṼṽṾṿ",
	"w":  "ŴŵẀẁẂẃẄẅẆẇẈẉẘ",
	"x":  "ẊẋẌẍ",
	"y":  "ÝýÿŶŷŸȲȳẎẏẙỲỳỴỵỶỷỸỹ",
	"z":  "ŹźŻżŽžẐẑẒẓẔẕ",
	"ʒ":  "ƷǮǯ",
	"α":  "ΆΑά",
	"ε":  "ΈΕέ",
	"η":  "ΉΗή",
	"ι":  "ΊΐΙΪίϊ",
	"ο":  "ΌΟό",
	"σ":  "Σς",
	"υ":  "ΎΥΫΰϋύ",
	"ω":  "ΏΩώ",
	"е":  "ЁЕё",
}

// casePairs has the remaining letters. Each upper-case letter is followed by its lower-case form.
const casePairs = "" +
	"ƁɓƂƃƄƅƆɔƇƈƉɖƊɗƋƌƎǝƐɛƑƒƓɠƔɣƖɩƗɨƘƙƜɯƝɲƟɵƢƣƤƥƦʀƧƨƩʃƬƭƮʈƱʊƲʋƳƴƵƶƸƹƼƽǤǥǶƕǷƿȜȝȠƞȢȣȤȥȺⱥ" +
	"ȻȼȽƚȾⱦɁɂɃƀɄʉɅʌɆɇɈɉɊɋɌɍɎɏΒβΓγΔδΖζΘθΚκΛλΜμΝνΞξΠπΡρΤτΦφΧχΨψЀѐЂђЃѓЄєЅѕІіЇїЈјЉљЊњЋћЌќ" +
	"ЍѝЎўЏџАаБбВвГгДдЖжЗзИиЙйКкЛлМмНнОоПпРрСсТтУуФфХхЦцЧчШшЩщЪъЫыЬьЭэЮюЯяѠѡѢѣѤѥѦѧѨѩѪѫ" +
	"ѬѭѮѯѰѱѲѳѴѵѶѷѸѹѺѻѼѽѾѿҀҁҊҋҌҍҎҏҐґҒғҔҕҖҗҘҙҚқҜҝҞҟҠҡҢңҤҥҦҧҨҩҪҫҬҭҮүҰұҲҳҴҵҶҷҸҹҺһҼҽҾҿӀӏӁӂ" +
	"ӃӄӅӆӇӈӉӊӋӌӍӎӐӑӒӓӔӕӖӗӘәӚӛӜӝӞӟӠӡӢӣӤӥӦӧӨөӪӫӬӭӮӯӰӱӲӳӴӵӶӷӸӹӺӻӼӽӾӿԀԁԂԃԄԅԆԇԈԉԊԋԌԍԎԏԐԑԒԓ" +
	"ԔԕԖԗԘԙԚԛԜԝԞԟԠԡԢԣԤԥԦԧԨԩԪԫԬԭԮԯԱաԲբԳգԴդԵեԶզԷէԸըԹթԺժԻիԼլԽխԾծԿկՀհՁձՂղՃճՄմՅյՆնՇշՈոՉչՊպ" +
	"ՋջՌռՍսՎվՏտՐրՑցՒւՓփՔքՕօՖֆỺỻỼỽỾỿ"
