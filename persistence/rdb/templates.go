package rdb

import (
	"bytes"
	"strconv"
)

// Since Redis 8.10 hashes with the same fields may share them, in a template. A file has its
// templates before its keys, and a hash names one by its id. A payload has its own fields. The
// values are strings, or a listpack that begins with the id.

// template reads the record of a template.
func (r *Reader) template() error {
	id, err := r.src.count()
	if err != nil {
		return err
	}
	if r.templates == nil {
		r.templates = map[int64][][]byte{}
	}
	r.templates[id], err = r.plainFields()
	return err
}

// fieldList gathers fields, as many as room allows: compressed ones may expand a lot.
type fieldList struct {
	all  [][]byte
	room int64
}

func (f *fieldList) add(field []byte) error {
	const sliceBytes = 32
	if f.room -= int64(len(field)) + sliceBytes; f.room < 0 {
		return tooLarge(corrupt("the fields of a template"))
	}
	f.all = append(f.all, bytes.Clone(field))
	return nil
}

func (r *Reader) plainFields() ([][]byte, error) {
	fields := fieldList{room: r.longest}
	n, err := r.src.count()
	for ; n > 0 && err == nil; n-- {
		if r.a, err = r.string(r.a); err == nil {
			err = fields.add(r.a)
		}
	}
	return fields.all, err
}

// ownFields reads the fields of a hash that does not refer to a template.
func (r *Reader) ownFields() ([][]byte, error) {
	const inListpack, inStrings = 0, 1
	switch form, err := r.src.count(); {
	case err != nil:
		return nil, err
	case form == inStrings:
		return r.plainFields()
	case form != inListpack:
		return nil, corrupt("fields of a template in form %d", form)
	}
	fields := fieldList{room: r.longest}
	p, err := r.listpack()
	for more := true; more && err == nil; {
		var field []byte
		if field, more, err = p.next(r.digits[0][:0]); more {
			err = fields.add(field)
		}
	}
	return fields.all, err
}

// listpack reads a string that is one.
func (r *Reader) listpack() (p *listpack, err error) {
	if r.blob, err = r.string(r.blob); err != nil {
		return nil, err
	}
	return newListpack(r.blob)
}

// useTemplate sets r.fields. A Reader of one value has them already, and no templates.
func (r *Reader) useTemplate(id int64) error {
	if r.templates != nil {
		r.fields = r.templates[id]
	}
	if r.fields == nil {
		return corrupt("a hash has the template %d, which is not there", id)
	}
	return nil
}

func (r *Reader) templateHash(k Key, valueType byte) (err error) {
	if err := fromHandler(r.h.BeginKey(k)); err != nil {
		return err
	}
	if valueType == typeTemplateRef {
		var id int64
		if id, err = r.src.count(); err == nil {
			err = r.useTemplate(id)
		}
	} else if valueType != typeTemplatePackRef {
		r.fields, err = r.ownFields()
	}
	if err != nil {
		return err
	}
	if valueType == typeTemplatePack || valueType == typeTemplatePackRef {
		return r.packedValues(valueType == typeTemplatePackRef)
	}
	for _, field := range r.fields {
		if r.b, err = r.string(r.b); err != nil {
			return err
		}
		if err := r.emit(Element{A: field, B: r.b}); err != nil {
			return err
		}
	}
	return nil
}

func (r *Reader) packedValues(refers bool) error {
	p, err := r.listpack()
	if err != nil {
		return err
	}
	text, _, err := p.next(r.digits[0][:0])
	if err != nil {
		return err
	}
	if refers {
		id, err := strconv.ParseInt(string(text), 10, 64)
		if err != nil {
			return corrupt("a hash has the template %.40q", text)
		}
		if err := r.useTemplate(id); err != nil {
			return err
		}
	}
	for i := 0; ; i++ {
		value, more, err := p.next(r.digits[0][:0])
		switch {
		case err != nil:
			return err
		case more != (i < len(r.fields)):
			return corrupt("a hash does not have the %d values of its template", len(r.fields))
		case !more:
			return nil
		}
		if err := r.emit(Element{A: r.fields[i], B: value}); err != nil {
			return err
		}
	}
}
