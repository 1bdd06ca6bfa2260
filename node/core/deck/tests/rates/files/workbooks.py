#!/usr/bin/env python3
"""Writes the workbooks of the tests into the current directory. It needs openpyxl."""
from datetime import date, datetime, time
from zipfile import ZIP_DEFLATED, ZipFile

from openpyxl import Workbook


def sheet(book, name, rows):
    new = book.create_sheet(name)
    for row in rows:
        new.append(row)
    return new


book = Workbook()
book.remove(book.active)
sheet(book, "Cover", [["Example Carrier"], ["Terms apply."]])
changes = sheet(book, "Changes", [["Code", "Rate"]] + [[code, 0.01] for code in range(30, 40)])
changes["A1000000"], changes["B1000000"] = 49, "#REF!"
sheet(book, "Rates", [
    ["Price list"],
    [],
    [None, "Currency:", "EUR"],
    [None, "Destination", "Codes", "EEA\nrate", "Non-EEA rate", "Increment", "Effective", "Expires"],
    [None, 'Germany "Mobile"', "4915\n4916", 0.018, 0.1 + 0.2, "60/60", date(2026, 11, 1), None, "a note"],
    [None, "Germany Test", 4915200000000, 1e-05, None, 1, date(2026, 11, 1)],
    [None, "France", 33, 0.004, 0.004, "1/1", datetime(2027, 1, 4, 14, 30), date(2027, 1, 31)],
])
sheet(book, "Bands", [
    ["Code", "From", "To", "Rate"],
    [49, time(8), time(17, 59, 59), 0.02],
    [49, time(18), time(8), 0.01],
]).sheet_state = "hidden"
book.save("origins.xlsx")

book = Workbook()
book.active.append(["Code", "Rate"])
book.active.append([49, 0.01])
book.active["B2"].number_format = "[" * 300
book.save("hostile-styles.xlsx")

for name, part, text in [
    ("strings", "xl/sharedStrings.xml", "<sst>" + "<si/>" * 8_000_001 + "</sst>"),
    ("sheets", "xl/any-name", '<sheet id="a"/>' * 1_000),
    ("links", "xl/_rels/any-name.rels", '<Relationship Id="a" Target="' + "a" * (5 << 20) + '"/>'),
]:
    with ZipFile(f"hostile-{name}.xlsx", "w", ZIP_DEFLATED, compresslevel=9) as archive:
        archive.writestr(part, text)


def save(name, *sheets, edit=lambda sheet: None):
    book = Workbook()
    book.remove(book.active)
    for title, rows in sheets:
        edit(sheet(book, title, rows))
    book.save(name)


def show_zeros(sheet):
    for cell in sheet["C"]:
        cell.number_format = "00"


save("city-codes.xlsx", ("Italy", [
    ["Name", "Country Code", "City Code", "Rate (EUR)"],
    ["Italy", 39, None, 0.05], ["Rome", 39, 6, 0.006], ["Milan", 39, 2, 0.002],
]), edit=show_zeros)
save("merged.xlsx", ("Rates", [
    ["Name", "Prefix", "Rate (EUR)"], ["France Mobile", 336, 0.03], [None, 337], ["Spain", 34, 0.01],
]), edit=lambda sheet: [sheet.merge_cells(cells) for cells in ("A2:A3", "C2:C3")])
save("prices-and-codes.xlsx", ("Prices", [
    ["Prices in EUR"], ["Destination", "Rate"], ["France", 0.01], ["France Mobile", 0.03],
]), ("Dial codes", [["Destination", "Code"], ["France", 33], ["FRANCE MOBILE", 336], ["France Mobile", 337]]))
save("numbers.xlsx", ("Numbers", [
    ["Our numbers"], ["Target", "Number", "Tenant", "Note"], ["trunk:carrier-a", 4930555100, "default", "desk"],
]))
