//! The built-in functions that read no table. Others, such as `query_to_xml` and `nextval`, are left out on purpose.

use crate::catalog::Dialect;

/// Those of MySQL, where a plain column beside an aggregate is no error, and those that PostgreSQL shares with it.
const AGGREGATES: &str = "any_value avg bit_and bit_or bit_xor count group_concat json_arrayagg json_objectagg max min \
    st_collect std stddev stddev_pop stddev_samp sum var_pop var_samp variance";

const COMMON: &str = "abs acos all any ascii asin atan atan2 bit_count bit_length ceil ceiling char_length \
    character_length coalesce concat concat_ws cos cot cube cume_dist current_date current_time current_timestamp \
    current_user date date_add degrees dense_rank exp first_value floor format greatest grouping json_array \
    json_exists json_object json_query json_value lag last_value lead least left length ln localtime localtimestamp \
    log log10 lower lpad ltrim md5 mod now nth_value ntile nullif octet_length percent_rank percentile_cont \
    percentile_disc pi point position pow power radians rank regexp_instr regexp_like regexp_replace regexp_substr \
    repeat replace reverse right rollup round row row_number rpad rtrim session_user sign sin some sqrt substr \
    substring tan time timestamp trim upper user version";

const POSTGRES: &str = "abbrev acosd acosh age area array array_agg array_append array_cat array_dims array_fill \
    array_length array_lower array_ndims array_position array_positions array_prepend array_remove array_replace \
    array_reverse array_sample array_shuffle array_sort array_to_json array_to_string array_to_tsvector array_upper \
    asind asinh atan2d atand atanh bool bool_and bool_or bound_box box broadcast btrim cardinality casefold cbrt \
    center chr circle clock_timestamp convert_from convert_to corr cosd cosh cotd covar_pop covar_samp crc32 crc32c \
    current_catalog current_database current_role current_schema current_schemas current_setting date_bin date_part \
    date_subtract date_trunc datemultirange daterange decode diagonal diameter div encode erf erfc every factorial \
    family float4 float8 gamma gcd gen_random_uuid generate_series generate_subscripts get_bit get_byte height host \
    hostmask inet_merge inet_same_family initcap int2 int4 int4multirange int4range int8 int8multirange int8range \
    isclosed isempty isfinite isopen json json_agg json_agg_strict json_array_elements json_array_elements_text \
    json_array_length json_build_array json_build_object json_each json_each_text json_extract_path \
    json_extract_path_text json_object_agg json_object_agg_strict json_object_agg_unique json_object_agg_unique_strict \
    json_object_keys json_populate_record json_populate_recordset json_scalar json_serialize json_strip_nulls \
    json_to_record json_to_recordset json_to_tsvector json_typeof jsonb_agg jsonb_agg_strict jsonb_array_elements \
    jsonb_array_elements_text jsonb_array_length jsonb_build_array jsonb_build_object jsonb_each jsonb_each_text \
    jsonb_extract_path jsonb_extract_path_text jsonb_insert jsonb_object jsonb_object_agg jsonb_object_agg_strict \
    jsonb_object_agg_unique jsonb_object_agg_unique_strict jsonb_object_keys jsonb_path_exists jsonb_path_exists_tz \
    jsonb_path_match jsonb_path_match_tz jsonb_path_query jsonb_path_query_array jsonb_path_query_array_tz \
    jsonb_path_query_first jsonb_path_query_first_tz jsonb_path_query_tz jsonb_populate_record \
    jsonb_populate_recordset jsonb_pretty jsonb_set jsonb_set_lax jsonb_strip_nulls jsonb_to_record jsonb_to_recordset \
    jsonb_to_tsvector jsonb_typeof justify_days justify_hours justify_interval lcm lgamma line lower_inc lower_inf \
    lseg make_date make_interval make_time make_timestamp make_timestamptz masklen min_scale mode multirange netmask \
    network normalize npoints num_nonnulls num_nulls nummultirange numnode numrange overlay parse_ident path pclose \
    pg_column_size pg_input_is_valid pg_size_bytes pg_size_pretty pg_sleep pg_typeof phraseto_tsquery plainto_tsquery \
    polygon popen querytree quote_ident quote_literal quote_nullable radius random random_normal range_agg \
    range_intersect_agg range_merge regexp_count regexp_match regexp_matches regexp_split_to_array \
    regexp_split_to_table regr_avgx regr_avgy regr_count regr_intercept regr_r2 regr_slope regr_sxx regr_sxy regr_syy \
    row_to_json scale set_bit set_byte set_masklen setweight sha224 sha256 sha384 sha512 sind sinh slope split_part \
    starts_with statement_timestamp string_agg string_to_array string_to_table strip strpos tand tanh text timeofday \
    timestamptz timezone to_ascii to_bin to_char to_date to_hex to_json to_jsonb to_number to_oct to_timestamp \
    to_tsquery to_tsvector transaction_timestamp translate trim_array trim_scale trunc ts_delete ts_filter ts_headline \
    ts_rank ts_rank_cd tsmultirange tsquery_phrase tsrange tstzmultirange tstzrange unistr unnest upper_inc upper_inf \
    uuid_extract_timestamp uuid_extract_version uuidv4 uuidv7 websearch_to_tsquery width width_bucket \
    xml_is_well_formed xmlagg xmlcomment xmlconcat xmlforest xmltext xpath xpath_exists";

const MYSQL: &str = "add_months adddate addtime aes_decrypt aes_encrypt bin bin_to_uuid char charset chr coercibility \
    collation column_check column_create column_exists column_get column_json column_list compress conv convert_tz \
    crc32 crc32c curdate current_role curtime database date_format date_sub datediff day dayname dayofmonth dayofweek \
    dayofyear decode elt export_set extractvalue field find_in_set format_bytes from_base64 from_days from_unixtime \
    get_format hex hour if ifnull inet6_aton inet6_ntoa inet_aton inet_ntoa insert instr interval is_ipv4 \
    is_ipv4_compat is_ipv4_mapped is_ipv6 is_uuid isnull json_array_append json_array_insert json_array_intersect \
    json_compact json_contains json_contains_path json_depth json_detailed json_equals json_extract json_insert \
    json_keys json_length json_loose json_merge json_merge_patch json_merge_preserve json_normalize json_overlaps \
    json_pretty json_quote json_remove json_replace json_schema_valid json_search json_set json_storage_size json_type \
    json_unquote json_valid last_day lcase lengthb linestring locate log2 make_set makedate maketime mbrcontains \
    mbrcoveredby mbrcovers mbrdisjoint mbrequals mbrintersects mbroverlaps mbrtouches mbrwithin median microsecond mid \
    minute month monthname multipoint natural_sort_key nvl nvl2 oct ord period_add period_diff polygon quarter quote \
    rand schema sec_to_time second sformat sha sha1 sha2 sleep soundex space st_area st_asbinary st_asgeojson \
    st_astext st_aswkb st_aswkt st_buffer st_centroid st_contains st_convexhull st_crosses st_difference st_dimension \
    st_disjoint st_distance st_distance_sphere st_endpoint st_envelope st_equals st_geohash st_geometrytype \
    st_geomfromgeojson st_geomfromtext st_geomfromwkb st_intersection st_intersects st_isempty st_isvalid st_latitude \
    st_length st_linefromtext st_longitude st_makeenvelope st_numpoints st_overlaps st_pointfromtext st_pointn \
    st_polygonfromtext st_simplify st_srid st_startpoint st_touches st_transform st_union st_within st_x st_y \
    str_to_date strcmp subdate substring_index subtime sysdate system_user time_format time_to_sec timediff \
    timestampadd timestampdiff to_base64 to_char to_days to_seconds truncate ucase uncompress uncompressed_length \
    unhex unix_timestamp updatexml utc_date utc_time utc_timestamp uuid uuid_short uuid_to_bin week weekday weekofyear \
    weight_string year yearweek";

/// Those of PostgreSQL for which the parser may have no name.
const OPERATORS: &str = "## &< &<| &> *< *<= *<> *= *> *>= -|- <-> <<= <<| <^ >>= >^ ?# ?- ?-| ?|| @@@ |&> |>> ~<=~ \
    ~<~ ~= ~>=~ ~>~";

/// Those that read the clock or draw random numbers.
const UNSTABLE: &str = "clock_timestamp curdate current_date current_time current_timestamp curtime gen_random_uuid \
    localtime localtimestamp now rand random random_normal statement_timestamp sysdate timeofday transaction_timestamp \
    utc_date utc_time utc_timestamp uuid uuid_short uuidv4 uuidv7";

fn has(list: &str, name: &str) -> bool {
    list.split(' ').any(|it| it == name)
}

/// The name is in lower case.
pub(super) fn is_built_in(dialect: Dialect, name: &str) -> bool {
    is_aggregate(name) || has(COMMON, name) || has(if dialect == Dialect::Mysql { MYSQL } else { POSTGRES }, name)
}

pub(super) fn is_aggregate(name: &str) -> bool {
    has(AGGREGATES, name)
}

pub(super) fn is_unstable(name: &str) -> bool {
    has(UNSTABLE, name)
}

pub(super) fn is_built_in_operator(symbol: &str) -> bool {
    has(OPERATORS, symbol)
}
